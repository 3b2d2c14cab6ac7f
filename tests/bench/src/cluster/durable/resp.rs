//! A minimal Redis client. Commands are encoded once, and a request only fills in the digits of its keys.

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::load::Caller;
use crate::harness::Failure;

/// All keys have this many digits.
const KEY_DIGITS: usize = 7;
const KEY_PLACEHOLDER: &str = "#######";
const TRANSFER_SCRIPT: &str = "redis.call('DECRBY', KEYS[1], 1) return redis.call('INCRBY', KEYS[2], 1)";

pub struct Connection {
    stream: BufReader<TcpStream>,
    line: String,
    request: Vec<u8>,
    deposit: Template,
    transfer: Template,
    /// The commands that follow each request to wait for the replica's disk. Empty without a replica.
    wait: Vec<u8>,
}

/// An encoded command, and the offsets of its keys.
struct Template {
    bytes: Vec<u8>,
    key_offsets: Vec<usize>,
}

impl Connection {
    /// Connects to a local server. This fails while the server is still loading its data.
    pub async fn open(port: u16, replicated: bool) -> Result<Connection, Failure> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        // WAIT makes the replica report at once. WAITAOF alone would wait for its next report, which comes once a second.
        let wait = [encode(&["WAIT", "1", "0"]), encode(&["WAITAOF", "1", "1", "0"])].concat();
        let mut connection = Connection {
            stream: BufReader::new(stream),
            line: String::new(),
            request: Vec::new(),
            deposit: Template::new(&["INCR", KEY_PLACEHOLDER]),
            transfer: Template::new(&[]),
            wait: if replicated { wait } else { Vec::new() },
        };
        connection.call(&["GET", &key_name(0)]).await?;
        let script = connection.call(&["SCRIPT", "LOAD", TRANSFER_SCRIPT]).await?.concat();
        connection.transfer = Template::new(&["EVALSHA", &script, "2", KEY_PLACEHOLDER, KEY_PLACEHOLDER]);
        Ok(connection)
    }

    /// Runs a command. Returns the values of its reply, with nested arrays flattened and without nulls.
    pub async fn call(&mut self, words: &[&str]) -> Result<Vec<String>, Failure> {
        self.stream.get_mut().write_all(&encode(words)).await?;
        let (mut values, mut remaining) = (Vec::new(), 1);
        while remaining > 0 {
            remaining -= 1;
            self.read_line().await?;
            match self.line.trim_end().split_at_checked(1).ok_or("Redis sent an empty line")? {
                ("*" | "$", "-1") => {}
                ("*", count) => remaining += count.parse::<usize>()?,
                ("$", length) => {
                    let mut bytes = vec![0; length.parse::<usize>()? + 2];
                    self.stream.read_exact(&mut bytes).await?;
                    bytes.truncate(bytes.len() - 2);
                    values.push(String::from_utf8(bytes)?);
                }
                (_, value) => values.push(value.to_string()),
            }
        }
        Ok(values)
    }

    /// Sends the request, whose commands each return an integer, and waits until they are durable.
    async fn commit(&mut self, commands: usize) -> Result<(), Failure> {
        self.request.extend_from_slice(&self.wait);
        self.stream.get_mut().write_all(&self.request).await?;
        self.request.clear();
        for _ in 0..commands {
            self.read_line().await?;
        }
        if !self.wait.is_empty() {
            for expected in [":1", "*2", ":1", ":1"] {
                self.read_line().await?;
                if self.line.trim_end() != expected {
                    return Err(format!("Redis did not confirm both syncs: {:?}", self.line).into());
                }
            }
        }
        Ok(())
    }

    async fn read_line(&mut self) -> Result<(), Failure> {
        self.line.clear();
        if self.stream.read_line(&mut self.line).await? == 0 {
            return Err("Redis closed the connection".into());
        }
        if self.line.starts_with('-') {
            return Err(format!("Redis refused a command: {}", self.line.trim_end()).into());
        }
        Ok(())
    }
}

impl Caller for Connection {
    const BATCH: usize = 2_560;

    async fn deposit(&mut self, key: u64) -> Result<(), Failure> {
        self.deposit_batch(&[key]).await
    }

    async fn deposit_batch(&mut self, keys: &[u64]) -> Result<(), Failure> {
        for &key in keys {
            self.deposit.append(&[key], &mut self.request);
        }
        self.commit(keys.len()).await
    }

    async fn transfer(&mut self, from: u64, to: u64) -> Result<(), Failure> {
        self.transfer.append(&[from, to], &mut self.request);
        self.commit(1).await
    }
}

impl Template {
    fn new(words: &[&str]) -> Template {
        let bytes = encode(words);
        let key_offsets = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(KEY_PLACEHOLDER.as_bytes())).collect();
        Template { bytes, key_offsets }
    }

    fn append(&self, keys: &[u64], request: &mut Vec<u8>) {
        let start = request.len();
        request.extend_from_slice(&self.bytes);
        for (offset, key) in self.key_offsets.iter().zip(keys) {
            let mut rest = *key;
            for digit in request[start + offset..][..KEY_DIGITS].iter_mut().rev() {
                *digit = b'0' + (rest % 10) as u8;
                rest /= 10;
            }
        }
    }
}

pub fn key_name(key: u64) -> String {
    format!("{key:0KEY_DIGITS$}")
}

fn encode(words: &[&str]) -> Vec<u8> {
    let mut text = format!("*{}\r\n", words.len());
    for word in words {
        text += &format!("${}\r\n{word}\r\n", word.len());
    }
    text.into_bytes()
}
