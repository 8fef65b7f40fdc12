//! Lines of text over TCP; no protocol logic. A client sends `KEY=VALUE` to write or `KEY` to read, without spaces.

use crate::amberio_trace::{Json, object};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Result, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::spawn;

const QUEUE_LINES: usize = 64;

#[derive(Clone, PartialEq)]
pub struct Entry {
    pub term: usize,
    pub command: String,
}

/// As in Consensus.tla. `cause` is the id of the event that sent it.
pub struct Message {
    pub cause: String,
    pub kind: String,
    pub from: String,
    pub to: String,
    pub term: usize,
    pub index: usize,
    pub log_term: usize,
    pub entries: Vec<Entry>,
}

pub enum Input {
    Message(Message),
    Command(String, TcpStream),
}

impl Message {
    pub fn encode(&self) -> String {
        let Message { cause, kind, from, to, term, index, log_term, entries } = self;
        format!("{cause} {kind} {from} {to} {term} {index} {log_term} {}\n", encode_log(entries))
    }

    fn decode(line: &str) -> Option<Message> {
        let words: [String; 8] = Vec::from_iter(line.splitn(8, ' ').map(String::from)).try_into().ok()?;
        let [cause, kind, from, to, term, index, log_term, entries] = words;
        let (term, index, log_term) = (term.parse().ok()?, index.parse().ok()?, log_term.parse().ok()?);
        Some(Message { cause, kind, from, to, term, index, log_term, entries: decode_log(&entries)? })
    }
}

impl Json for Message {
    fn json(&self) -> String {
        let entries = self.entries.iter().map(|entry| object(&[("term", &entry.term), ("command", &entry.command)]));
        object(&[
            ("kind", &self.kind),
            ("from", &self.from),
            ("to", &self.to),
            ("term", &self.term),
            ("index", &self.index),
            ("logTerm", &self.log_term),
            ("entries", &Vec::from_iter(entries)),
        ])
        .json()
    }
}

pub fn encode_log(log: &[Entry]) -> String {
    log.iter().map(|entry| format!("{}:{} ", entry.term, entry.command)).collect()
}

pub fn decode_log(text: &str) -> Option<Vec<Entry>> {
    let entry = |(term, command): (&str, &str)| Some(Entry { term: term.parse().ok()?, command: command.into() });
    text.split_terminator(' ').map(|word| entry(word.split_once(':')?)).collect()
}

pub fn answer(mut client: TcpStream, text: &str) {
    client.write_all(format!("{text}\n").as_bytes()).ok(); // it may have given up
}

/// A queue of lines for each `PEER=ADDRESS`. A line that cannot be sent is lost.
pub fn connect(peers: &[String]) -> BTreeMap<String, SyncSender<String>> {
    let link = |(peer, address): (&str, &str)| {
        let ((queue, lines), address) = (sync_channel::<String>(QUEUE_LINES), address.to_string());
        spawn(move || {
            let mut stream = None;
            for line in lines {
                stream = stream.or_else(|| TcpStream::connect(&address).ok());
                stream = stream.filter(|mut open| open.write_all(line.as_bytes()).is_ok());
            }
        });
        (peer.to_string(), queue)
    };
    peers.iter().filter_map(|peer| peer.split_once('=')).map(link).collect()
}

/// Everything that peers and clients send to this address.
pub fn listen(address: &str) -> Result<Receiver<Input>> {
    let (listener, (queue, inbox)) = (TcpListener::bind(address)?, sync_channel(QUEUE_LINES));
    spawn(move || {
        for stream in listener.incoming().flatten() {
            let queue = queue.clone();
            spawn(move || read(stream, queue));
        }
    });
    Ok(inbox)
}

fn read(stream: TcpStream, queue: SyncSender<Input>) -> Option<()> {
    let mut reader = BufReader::new(&stream);
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok()?;
        let input = match line.strip_suffix('\n')? {
            message if message.contains(' ') => Input::Message(Message::decode(message)?),
            command => Input::Command(command.into(), stream.try_clone().ok()?),
        };
        queue.send(input).ok()?;
    }
}
