//! One node of a key-value store on Raft (Ongaro and Ousterhout, 2014), without snapshots or membership changes.
//! Each call of `emit` is one action of Consensus.tla. Reads go through the log, too.
//!
//! Usage: node NAME ADDRESS DATA TRACES PEER=ADDRESS...   With BUG=forget-vote, it does not save its vote.
#[path = "../../checker/emitters/rust/amberio_trace.rs"]
mod amberio_trace;
mod wire;

use amberio_trace::{Field, Trace};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::io::{ErrorKind, Result, Write};
use std::time::{Duration, Instant};
use std::{env, fs, net::TcpStream, path::PathBuf, sync::mpsc::SyncSender};
use wire::{Entry, Message, answer, decode_log, encode_log};

const HEARTBEAT: Duration = Duration::from_millis(150);
const ELECTION_MS: u64 = 600;
const BATCH_ENTRIES: usize = 16;
const NOBODY: &str = "nobody";

struct Node {
    name: String,
    peers: BTreeMap<String, SyncSender<String>>,
    data: PathBuf,
    trace: Trace,
    deadline: Instant,
    term: usize,
    vote: String,
    log: Vec<Entry>,
    role: &'static str,
    round: Round,
}

/// What a candidate or leader knows in its term.
#[derive(Default)]
struct Round {
    voters: BTreeSet<String>,
    matched: BTreeMap<String, usize>,
    send_after: BTreeMap<String, usize>,
    commit: usize,
    clients: BTreeMap<usize, TcpStream>,
}

impl Node {
    /// Records a step with the state after it. The step has handled the message `received`, if there is one.
    fn emit(&self, event: &str, received: Option<&Message>, more: &[Field]) -> Result<String> {
        let last = vec![self.log.len(), self.term_at(self.log.len())];
        let mut fields: Vec<Field> = vec![("term", &self.term), ("vote", &self.vote), ("role", &self.role)];
        fields.push(("last", &last));
        fields.extend(more.iter().copied().chain(received.map(|m| ("m", m as _))));
        self.trace.emit(event, &Vec::from_iter(received.map(|m| m.cause.as_str())), &fields)
    }

    fn save(&self) -> Result<()> {
        let vote = if env::var("BUG").as_deref() == Ok("forget-vote") { NOBODY } else { &self.vote };
        let mut file = fs::File::create(self.data.join("new"))?;
        file.write_all(format!("{} {vote} {}", self.term, encode_log(&self.log)).as_bytes())?;
        file.sync_all()?;
        fs::rename(self.data.join("new"), self.data.join("state"))?;
        fs::File::open(&self.data)?.sync_all()?;
        self.emit("Save", None, &[]).map(drop)
    }

    fn restart(&mut self) -> Result<()> {
        let saved = match fs::read_to_string(self.data.join("state")) {
            Err(error) if error.kind() == ErrorKind::NotFound => format!("0 {NOBODY} "),
            other => other?,
        };
        let parse =
            |words: Vec<&str>| Some((words[0].parse().ok()?, words.get(1)?.to_string(), decode_log(words.get(2)?)?));
        (self.term, self.vote, self.log) = parse(saved.splitn(3, ' ').collect()).ok_or(ErrorKind::InvalidData)?;
        fs::File::open(&self.data)?.sync_all()?; // the last process may have died just after its rename
        self.emit("Restart", None, &[]).map(drop)
    }

    fn send(&self, kind: &str, to: &str, index: usize) -> Result<()> {
        let count = if kind == "Append" { BATCH_ENTRIES } else { 0 };
        let entries = self.log[index..].iter().take(count).cloned().collect();
        let (kind, from, term, log_term) = (kind.into(), self.name.clone(), self.term, self.term_at(index));
        let mut m = Message { cause: String::new(), kind, from, to: to.into(), term, index, log_term, entries };
        m.cause = self.emit("Send", None, &[("m", &m)])?;
        self.peers[to].try_send(m.encode()).ok(); // a full queue loses it, as any network may
        Ok(())
    }

    fn time_out(&mut self) -> Result<()> {
        (self.term, self.vote, self.role) = (self.term + 1, self.name.clone(), "candidate");
        (self.round, self.deadline) = (Round::default(), election_deadline());
        self.emit("TimeOut", None, &[])?;
        self.save()?;
        self.peers.keys().try_for_each(|peer| self.send("RequestVote", peer, self.log.len()))
    }

    fn receive(&mut self, m: &Message) -> Result<()> {
        if m.term > self.term {
            if self.role == "leader" {
                self.deadline = election_deadline();
            }
            (self.term, self.vote, self.role, self.round) = (m.term, NOBODY.into(), "follower", Round::default());
            self.emit("StepDown", Some(m), &[])?;
            self.save()?;
        }
        match (m.kind.as_str(), self.role) {
            _ if m.term < self.term => Ok(()),
            ("RequestVote", _) => self.grant_vote(m),
            ("Vote", "candidate") => self.count_vote(m),
            ("Append", _) => self.accept(m),
            ("Ack", "leader") => self.count_ack(m),
            _ => Ok(()),
        }
    }

    fn grant_vote(&mut self, m: &Message) -> Result<()> {
        if self.vote != NOBODY || (m.log_term, m.index) < (self.term_at(self.log.len()), self.log.len()) {
            return Ok(());
        }
        (self.vote, self.deadline) = (m.from.clone(), election_deadline());
        self.emit("GrantVote", Some(m), &[])?;
        self.save()?;
        self.send("Vote", &m.from, 0)
    }

    fn count_vote(&mut self, m: &Message) -> Result<()> {
        self.round.voters.insert(m.from.clone());
        if self.is_majority_with(self.round.voters.len()) {
            (self.role, self.deadline) = ("leader", Instant::now());
        }
        self.emit("CountVote", Some(m), &[]).map(drop)
    }

    fn propose(&mut self, command: &str, client: TcpStream) -> Result<()> {
        self.log.push(Entry { term: self.term, command: command.into() });
        self.round.clients.insert(self.log.len(), client);
        self.emit("Propose", None, &[("command", &command)])?;
        self.save()?;
        self.replicate()
    }

    fn replicate(&mut self) -> Result<()> {
        self.deadline = Instant::now() + HEARTBEAT;
        let after = |peer| self.round.send_after.get(peer).copied().unwrap_or(self.log.len());
        self.peers.keys().try_for_each(|peer| self.send("Append", peer, after(peer)))
    }

    fn accept(&mut self, m: &Message) -> Result<()> {
        self.deadline = election_deadline();
        if !self.matches(m) {
            return self.send("Ack", &m.from, self.log.len().min(m.index - 1)); // the leader tries again from there
        }
        let is_new = !self.log[m.index..].starts_with(&m.entries);
        if is_new {
            self.log.splice(m.index.., m.entries.clone());
        }
        self.role = "follower";
        self.emit("Accept", Some(m), &[])?;
        if is_new {
            self.save()?;
        }
        self.send("Ack", &m.from, m.index + m.entries.len())
    }

    fn count_ack(&mut self, m: &Message) -> Result<()> {
        self.round.send_after.insert(m.from.clone(), m.index);
        if !self.matches(m) || m.index <= self.round.matched.get(&m.from).copied().unwrap_or(0) {
            return Ok(());
        }
        self.round.matched.insert(m.from.clone(), m.index);
        self.emit("CountAck", Some(m), &[])?;
        let copies = self.round.matched.values().filter(|&&index| index >= m.index).count();
        if m.index > self.round.commit && m.log_term == self.term && self.is_majority_with(copies) {
            self.commit(m.index)?;
        }
        Ok(())
    }

    /// Answers each client up to this index with the value of its key, as of its own entry.
    fn commit(&mut self, index: usize) -> Result<()> {
        self.round.commit = index;
        self.emit("Commit", None, &[("index", &index)])?;
        let later = self.round.clients.split_off(&(index + 1));
        for (at, client) in std::mem::replace(&mut self.round.clients, later) {
            let key = self.log[at - 1].command.split('=').next();
            let mut writes = self.log[..at].iter().filter_map(|entry| entry.command.split_once('='));
            answer(client, writes.rfind(|write| Some(write.0) == key).map_or("null", |write| write.1));
        }
        Ok(())
    }

    fn term_at(&self, index: usize) -> usize {
        self.log[..index].last().map_or(0, |entry| entry.term)
    }

    fn matches(&self, m: &Message) -> bool {
        m.index <= self.log.len() && self.term_at(m.index) == m.log_term
    }

    fn is_majority_with(&self, peers: usize) -> bool {
        2 * (peers + 1) > self.peers.len() + 1
    }
}

fn election_deadline() -> Instant {
    Instant::now() + Duration::from_millis(ELECTION_MS + RandomState::new().hash_one(()) % ELECTION_MS)
}

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().collect();
    assert!(arguments.len() > 5, "usage: node NAME ADDRESS DATA TRACES PEER=ADDRESS...");
    let (name, data) = (arguments[1].clone(), PathBuf::from(&arguments[3]));
    let (trace, peers) = (Trace::open(&arguments[4], &name)?, wire::connect(&arguments[5..]));
    let (deadline, vote, round) = (election_deadline(), NOBODY.into(), Round::default());
    let mut node = Node { name, peers, data, trace, deadline, term: 0, vote, log: vec![], role: "follower", round };
    node.restart()?;
    let inbox = wire::listen(&arguments[2])?;
    loop {
        let input = node.deadline.checked_duration_since(Instant::now()).and_then(|left| inbox.recv_timeout(left).ok());
        match input {
            Some(wire::Input::Message(m)) => node.receive(&m)?,
            Some(wire::Input::Command(command, client)) if node.role == "leader" => node.propose(&command, client)?,
            Some(wire::Input::Command(_, client)) => answer(client, "refused"),
            None if node.role == "leader" => node.replicate()?,
            None => node.time_out()?,
        }
    }
}
