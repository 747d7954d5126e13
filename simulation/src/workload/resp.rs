//! A connection of a simulated Redis client.

use std::io;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reply {
    Status,
    Error(String),
    Int(u64),
    Text(Vec<u8>),
    List(Vec<Reply>),
    Nil,
}

/// The words of a command.
pub(super) type Command = Vec<Vec<u8>>;

/// A command whose words have no spaces.
pub(super) fn command(line: &str) -> Command {
    line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

pub(super) struct Connection(BufReader<DuplexStream>);

impl Connection {
    pub(super) fn new(stream: DuplexStream) -> Self {
        Self(BufReader::new(stream))
    }

    /// Sends the commands at once, and returns their replies.
    pub(super) async fn pipeline(&mut self, commands: &[Command]) -> io::Result<Vec<Reply>> {
        let mut bytes = Vec::new();
        for words in commands {
            bytes.extend(format!("*{}\r\n", words.len()).bytes());
            for word in words {
                bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
            }
        }
        self.0.write_all(&bytes).await?;
        let mut replies = Vec::new();
        while replies.len() < commands.len() {
            replies.push(self.reply().await?);
        }
        Ok(replies)
    }

    async fn reply(&mut self) -> io::Result<Reply> {
        let mut line = String::new();
        self.0.read_line(&mut line).await?;
        let (kind, rest) = line.strip_suffix("\r\n").ok_or(io::ErrorKind::UnexpectedEof)?.split_at(1);
        Ok(match (kind, rest.parse::<u64>()) {
            ("+", _) => Reply::Status,
            (":", Ok(number)) => Reply::Int(number),
            ("$", Ok(len)) => {
                let mut text = vec![0; len as usize + 2];
                self.0.read_exact(&mut text).await?;
                text.truncate(len as usize);
                Reply::Text(text)
            }
            ("*", Ok(len)) => {
                let mut all = Vec::new();
                for _ in 0..len {
                    all.push(Box::pin(self.reply()).await?);
                }
                Reply::List(all)
            }
            ("$" | "*", Err(_)) => Reply::Nil,
            _ => Reply::Error(rest.to_owned()),
        })
    }
}
