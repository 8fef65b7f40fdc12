//! Writes a node's causally linked events for `checker verify`.
//! Copy this file into your project (MIT licence). The format is in Amberio's docs/verify/traces.md#add-an-emitter.
//!
//! An event is in the file when `emit` returns, so it survives `kill -9`. It is not synced to the disk.
#![allow(dead_code)] // few programs use all of it

use std::fs::{self, File};
use std::io::{Error, ErrorKind, Result, Write};
use std::path::Path;
use std::sync::Mutex;
use std::time::UNIX_EPOCH;

const RESERVED: [&str; 6] = ["node", "incarnation", "seq", "time_ms", "event", "cause"];

/// The value of a field. Implement it for your own types, with `object` or with serde_json.
pub trait Json {
    /// The value as JSON, on one line.
    fn json(&self) -> String;
}

/// A name and its value: `("term", &3)`.
pub type Field<'a> = (&'a str, &'a dyn Json);

/// The trace of one incarnation of a node. Threads may share it.
pub struct Trace {
    node: String,
    incarnation: u64,
    /// The file and its last `seq`; None after a failed write, since only the last line may be torn.
    output: Mutex<Option<(File, u64)>>,
}

impl Trace {
    /// Begins the node's next incarnation with a `Start` event.
    pub fn open(directory: impl AsRef<Path>, node: &str) -> Result<Trace> {
        if node.is_empty() || !node.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c)) {
            return Err(invalid(format!("the node is called {node:?}; use letters, digits, _ and -")));
        }
        fs::create_dir_all(&directory)?;
        let path = |incarnation| directory.as_ref().join(format!("{node}.{incarnation}.ndjson"));
        let mut incarnation = 1;
        while path(incarnation).exists() {
            incarnation += 1;
        }
        // The file gets its name once it has a whole line. Unlike a rename, a link never replaces another trace.
        let draft = path(incarnation).with_extension(format!("{}.tmp", std::process::id()));
        let trace = Trace { node: node.into(), incarnation, output: Mutex::new(Some((File::create(&draft)?, 0))) };
        let linked = trace.emit("Start", &[], &[("format", &1)]).and_then(|_| fs::hard_link(&draft, path(incarnation)));
        fs::remove_file(&draft)?;
        linked.map(|()| trace)
    }

    /// Writes an event that the events with the ids `causes` have led to, and returns its own id.
    ///
    /// Fails with `InvalidInput`, and writes nothing, if a field has a reserved name. Once a write has failed, every
    /// later call fails: a trace must not have a gap.
    pub fn emit(&self, event: &str, causes: &[&str], fields: &[Field]) -> Result<String> {
        if let Some((name, _)) = fields.iter().find(|(name, _)| RESERVED.contains(name)) {
            return Err(invalid(format!("the field name {name:?} is reserved; choose another")));
        }
        let failed = || Error::new(ErrorKind::BrokenPipe, "an earlier write to the trace has failed");
        let mut output = self.output.lock().map_err(|_| failed())?;
        let (mut file, last) = output.take().ok_or_else(failed)?;
        let (seq, time_ms) = (last + 1, UNIX_EPOCH.elapsed().unwrap_or_default().as_millis());
        let head: [&dyn Json; 6] = [&self.node, &self.incarnation, &seq, &time_ms, &event, &causes];
        let all: Vec<Field> = RESERVED.iter().copied().zip(head).chain(fields.iter().copied()).collect();
        file.write_all((object(&all).0 + "\n").as_bytes())?;
        *output = Some((file, seq));
        Ok(format!("{}.{}.{seq}", self.node, self.incarnation))
    }

    /// Ends the trace with a `Stop` event, unless it has failed already.
    pub fn close(mut self) -> Result<()> {
        if let Ok(Some(_)) = self.output.get_mut() {
            self.emit("Stop", &[], &[])?;
        }
        Ok(())
    }
}

/// Text that is JSON already, on one line.
pub struct Raw(pub String);

/// A nested object.
pub fn object(fields: &[Field]) -> Raw {
    let members: Vec<_> = fields.iter().map(|(name, value)| format!("{}:{}", name.json(), value.json())).collect();
    Raw(format!("{{{}}}", members.join(",")))
}

fn invalid(message: String) -> Error {
    Error::new(ErrorKind::InvalidInput, message)
}

macro_rules! json_as_displayed {
    ($($type:ty),*) => {$(
        impl Json for $type {
            fn json(&self) -> String {
                self.to_string()
            }
        }
    )*};
}
json_as_displayed!(bool, i8, i16, i32, i64, i128, isize, u8, u16, u32, u64, u128, usize);

impl Json for Raw {
    fn json(&self) -> String {
        self.0.clone()
    }
}

impl Json for str {
    fn json(&self) -> String {
        let mut text = String::from('"');
        for c in self.chars() {
            match c {
                '"' | '\\' => text.extend(['\\', c]),
                '\0'..='\x1f' => text += &format!("\\u{:04x}", c as u32),
                _ => text.push(c),
            }
        }
        text + "\""
    }
}

impl Json for String {
    fn json(&self) -> String {
        self.as_str().json()
    }
}

impl<T: Json> Json for [T] {
    fn json(&self) -> String {
        format!("[{}]", self.iter().map(T::json).collect::<Vec<_>>().join(","))
    }
}

impl<T: Json> Json for Vec<T> {
    fn json(&self) -> String {
        self.as_slice().json()
    }
}

impl<T: Json> Json for Option<T> {
    fn json(&self) -> String {
        self.as_ref().map_or("null".into(), T::json)
    }
}

impl<T: Json + ?Sized> Json for &T {
    fn json(&self) -> String {
        T::json(self)
    }
}
