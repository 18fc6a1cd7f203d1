//! The secrets of SASL, in the format of Java's JAAS:
//! `Server { ….DigestLoginModule required user_ann="secret"; };`

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use synod_error::{Context, ErrorMessage, bail};

const MAX_FILE_BYTES: u64 = 4 << 20;

#[derive(PartialEq, Eq, Debug)]
enum Token {
    Word(String),
    Sign(char),
}

type Options = BTreeMap<String, String>;

/// Reads the secrets by their users' names. A file without the section `Server` has none.
pub(crate) fn read(path: &Path) -> Result<Options, ErrorMessage> {
    with_text(path, parse)
}

/// The users and passwords of the servers: first this server's own, then the others that it accepts.
pub(crate) fn quorum_logins(
    path: &Path,
    [learner, server]: &[String; 2],
) -> Result<Vec<(String, String)>, ErrorMessage> {
    with_text(path, |text| {
        let mut own = section(text, learner)?;
        let own = own.remove("username").zip(own.remove("password"));
        let own = own.ok_or(format!("there is no section {learner} with username and password"))?;
        let accepted = users(section(text, server)?);
        if accepted.is_empty() {
            bail!("there is no section {server} with user_NAME=\"PASSWORD\"");
        }
        let others = Vec::from_iter(accepted.into_iter().filter(|login| *login != own));
        Ok([vec![own], others].concat())
    })
}

fn with_text<T>(
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, ErrorMessage>,
) -> Result<T, ErrorMessage> {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path);
    file.and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes))
        .context(path.display())?;

    // A replaced letter would change a password.
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    let parsed = if is_malformed { Err("it is not UTF-8".into()) } else { parse(&text) };
    parsed.context(path.display())
}

fn parse(text: &str) -> Result<Options, ErrorMessage> {
    section(text, "Server").map(users)
}

fn users(options: Options) -> Options {
    let user = |(key, value): (String, String)| Some((key.strip_prefix("user_")?.into(), value));
    options.into_iter().filter_map(user).collect()
}

/// The options of all entries of a section. A missing section has none.
fn section(text: &str, name: &str) -> Result<Options, ErrorMessage> {
    let tokens = tokens(text)?;
    let start = [Token::Word(name.into()), Token::Sign('{')];
    let Some(position) = tokens.windows(2).position(|pair| pair == start) else {
        return Ok(BTreeMap::new());
    };
    let section = &tokens[position + 2..];
    let end = section.iter().position(|token| *token == Token::Sign('}'));
    let section = &section[..end.ok_or(format!("the section {name} has no closing brace"))?];

    let mut all = BTreeMap::new();
    for entry in section.split(|token| *token == Token::Sign(';')).filter(|entry| !entry.is_empty())
    {
        let [Token::Word(module), Token::Word(_flag), options @ ..] = entry else {
            bail!("an entry of {name} must start with a module and `required`");
        };
        if module.ends_with("Krb5LoginModule") {
            bail!("Kerberos (GSSAPI) is not supported; use DIGEST-MD5 or certificates");
        }
        for option in options.chunks(3) {
            let [Token::Word(key), Token::Sign('='), Token::Word(value)] = option else {
                bail!("an option of {name} must be NAME=\"VALUE\"");
            };
            // Java inserts a system property here. The placeholder itself is a password that anybody can guess.
            if value.split_once("${").is_some_and(|(_, rest)| rest.contains('}')) {
                bail!("{key} in {name} has ${{…}}, which is not supported: write the value");
            }
            all.insert(key.clone(), value.clone());
        }
    }
    Ok(all)
}

fn tokens(mut text: &str) -> Result<Vec<Token>, ErrorMessage> {
    let mut tokens = Vec::new();
    loop {
        text = text.trim_start();
        let mut letters = text.chars();
        text = match letters.next() {
            None => return Ok(tokens),
            Some('/') if text.starts_with("//") => {
                text.split_once('\n').map_or("", |(_, rest)| rest)
            }
            Some('/') if text.starts_with("/*") => {
                text.split_once("*/").ok_or("a comment has no end")?.1
            }
            Some(sign @ ('{' | '}' | ';' | '=')) => {
                tokens.push(Token::Sign(sign));
                letters.as_str()
            }
            Some(quote @ ('"' | '\'')) => {
                let mut word = String::new();
                loop {
                    match letters.next().ok_or("a quotation has no end")? {
                        '\\' => word.extend(letters.next()),
                        letter if letter == quote => break,
                        letter => word.push(letter),
                    }
                }
                tokens.push(Token::Word(word));
                letters.as_str()
            }
            Some(_) => {
                let end = text.find(|c: char| c.is_whitespace() || "{};=".contains(c));
                let (word, rest) = text.split_at(end.unwrap_or(text.len()));
                tokens.push(Token::Word(word.into()));
                rest
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_users_of_the_section_server_count() {
        let text = "\u{feff}// Users\r\nQuorumServer { a.B required user_peer=\"x\"; };\r\nServer {\r\n \
                    a.DigestLoginModule required /* old */ user_ann=\"a;\\\"b\"\r\n user_bob = c;\r\n};";
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        let users = Vec::from_iter(with_text(file.path(), parse).unwrap());
        assert_eq!(users, [("ann".into(), "a;\"b".into()), ("bob".into(), "c".into())]);
        assert!(parse("").unwrap().is_empty());
    }

    #[test]
    fn kerberos_and_broken_files_are_refused_with_the_reason() {
        for (text, why) in [
            ("Server { com.sun.security.auth.module.Krb5LoginModule required a=b; };", "Kerberos"),
            ("Server { a.B required user_ann=\"x; };", "quotation"),
            ("Server { a.B required user_ann; };", "NAME="),
            ("Server { a.B required user_ann=\"${password}\"; };", "write the value"),
            ("Server { a.B required", "closing brace"),
        ] {
            assert!(parse(text).unwrap_err().to_string().contains(why), "{text}");
        }
    }
}
