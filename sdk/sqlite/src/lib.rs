//! SQLite as a [`DiskService`]. A command is a transaction, and a query is a `SELECT`.
//!
//! The nodes replicate statements, and each runs them itself. These rules keep them deterministic:
//!
//! - Functions that read the clock, chance or the connection's past fail. Pass such values as parameters.
//! - Statements cannot change the connection: no `PRAGMA`, `ATTACH`, `BEGIN`, temporary or virtual table.
//! - Each transaction has a savepoint, so its result does not depend on the batch. Foreign keys are off,
//!   because a deferred one would fail the whole batch.
//! - Only errors of the statement become responses. Those of the disk stop the node.
//! - A write cannot name the tables that differ between nodes, nor use `AUTOINCREMENT` or the largest rowid,
//!   after which SQLite chooses at random.
//! - All nodes have one version of SQLite, and so one order of rows and one count of steps. A statement fails
//!   after 200 million steps, and not after some time.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use rusqlite::backup::{Backup, StepResult};
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::types::{Value as Sql, ValueRef};
use rusqlite::{Connection, Error, ErrorCode::*, OpenFlags, params_from_iter};
use serde::{Deserialize, Serialize};
use synod_sdk::replicate::{DiskService, Messages, Progress};

const SCHEMA: &str = "
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    PRAGMA journal_size_limit = 67108864;
    PRAGMA foreign_keys = OFF;
    CREATE TABLE IF NOT EXISTS synod_rows(key INTEGER PRIMARY KEY, value BLOB NOT NULL);
    CREATE TABLE IF NOT EXISTS synod_applied(only INTEGER PRIMARY KEY, applied INTEGER NOT NULL);";

const FORBIDDEN_FUNCTIONS: &str = "random randomblob changes total_changes last_insert_rowid current_date \
    current_time current_timestamp date time datetime julianday unixepoch strftime timediff";
const FORBIDDEN_WORDS: [&str; 5] = ["synod_", "sqlite_", "pragma", "dbstat", "autoincrement"];
const MAX_STEPS: i32 = 200_000_000;
const MAX_RESULT_BYTES: usize = 8 << 20;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Value {
    Null,
    Integer(i64),
    Real(f64),
    Text(String),
    Blob(Vec<u8>),
}

/// The text of an SQL statement, and its parameters.
#[derive(Clone, Serialize, Deserialize)]
pub struct Statement(pub String, pub Vec<Value>);

/// The rows of the last statement, or SQLite's message.
pub type Rows = Result<Vec<Vec<Value>>, String>;

pub struct Sqlite {
    file: PathBuf,
    connection: Guarded,
    /// The transactions of the current batch that have succeeded.
    batch: Vec<Vec<Statement>>,
}

impl Messages for Sqlite {
    type Command = Vec<Statement>;
    type Response = Rows;
    type Query = Statement;
    type Answer = Rows;
}

impl DiskService for Sqlite {
    /// A connection within a read transaction.
    type View = Guarded;

    fn open(dir: &Path) -> io::Result<Self> {
        // A crash may have left the copy for a snapshot.
        for entry in dir
            .read_dir()?
            .flatten()
            .filter(|entry| entry.file_name().to_string_lossy().starts_with("copy"))
        {
            std::fs::remove_file(entry.path())?;
        }
        let file = dir.join("main.db");
        let connection = sql(|| Guarded::open(&file, OpenFlags::default()))?;
        sql(|| connection.own.execute_batch(SCHEMA))?;

        // The default of a column can call a function without being authorised, so they are replaced.
        for name in FORBIDDEN_FUNCTIONS.split_whitespace() {
            let fail = move |_: &Context<'_>| {
                Err::<i64, _>(failure(&format!("{name}() is not deterministic")))
            };
            sql(|| {
                connection.own.create_scalar_function(name, -1, FunctionFlags::SQLITE_UTF8, fail)
            })?;
        }
        Ok(Self { file, connection, batch: Vec::new() })
    }

    fn progress(&self) -> io::Result<Progress> {
        let own = &self.connection.own;
        let mut progress = Progress::default();
        sql(|| {
            let applied = "SELECT coalesce(max(applied), 0) FROM synod_applied";
            progress.applied = own.query_row(applied, [], |row| row.get(0))?;
            let mut rows = own.prepare("SELECT key, value FROM synod_rows")?;
            progress.rows = rows.query_map([], |row| row.try_into())?.collect::<Result<_, _>>()?;
            Ok(progress)
        })
    }

    fn apply(&mut self, statements: Vec<Statement>) -> io::Result<Rows> {
        let texts = Vec::from_iter(statements.iter().map(|statement| statement.0.to_lowercase()));
        if let Some(word) =
            FORBIDDEN_WORDS.iter().find(|word| texts.iter().any(|text| text.contains(*word)))
        {
            return Ok(Err(format!("a write must not contain `{word}`, except in a parameter")));
        }
        sql(|| {
            self.begin()?;
            self.connection.own.execute_batch("SAVEPOINT command")?;
            let rows = self.connection.run(&statements)?;
            if rows.is_ok() {
                self.batch.push(statements);
                self.connection.own.execute_batch("RELEASE command")?;
            } else if !self.connection.own.is_autocommit() {
                self.connection.own.execute_batch("ROLLBACK TO command; RELEASE command")?;
            }
            Ok(rows)
        })
    }

    fn commit(&mut self, progress: &Progress) -> io::Result<()> {
        sql(|| {
            self.begin()?;
            let own = &self.connection.own;
            for (key, value) in &progress.rows {
                match value.is_empty() {
                    true => own.execute("DELETE FROM synod_rows WHERE key = ?", [key])?,
                    false => own.execute("REPLACE INTO synod_rows VALUES (?, ?)", (key, value))?,
                };
            }
            own.execute("REPLACE INTO synod_applied VALUES (0, ?)", [progress.applied])?;
            self.batch.clear();
            own.execute_batch("COMMIT")
        })
    }

    fn sync(&mut self) -> io::Result<()> {
        // Only at this level does a commit sync SQLite's log. A checkpoint might stop at a reader.
        let write =
            "PRAGMA synchronous = FULL; PRAGMA user_version = 1; PRAGMA synchronous = NORMAL";
        sql(|| self.connection.own.execute_batch(write))
    }

    fn view(&mut self) -> io::Result<Guarded> {
        let view = sql(|| Guarded::open(&self.file, OpenFlags::SQLITE_OPEN_READ_ONLY))?;

        // A transaction takes its view at its first read.
        sql(|| view.own.execute_batch("BEGIN; SELECT * FROM synod_applied LIMIT 0"))?;
        Ok(view)
    }

    fn read(view: Guarded, query: Statement) -> io::Result<Rows> {
        sql(|| view.run(&[query]))
    }

    fn snapshot(view: Guarded) -> io::Result<impl Read + 'static> {
        let file = tempfile::Builder::new().prefix("copy").tempfile_in(&view.dir)?;
        let mut target = sql(|| Connection::open(&file))?;
        sql(|| target.execute_batch("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF"))?;
        copy(&view.own, &mut target)?;
        drop(target);
        File::open(&file)
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut file = tempfile::Builder::new().prefix("copy").tempfile_in(&self.connection.dir)?;
        io::copy(snapshot, &mut file)?;

        // This is one transaction, and leaves running queries their view. A rename would do neither.
        copy(&sql(|| Connection::open(&file))?, &mut self.connection.own)
    }
}

impl Sqlite {
    /// Begins the batch. If `OR ROLLBACK` or too many steps have undone it, its transactions run again.
    fn begin(&self) -> rusqlite::Result<()> {
        if self.connection.own.is_autocommit() {
            self.connection.own.execute_batch("BEGIN")?;
            for statements in &self.batch {
                self.connection.run(statements)?.expect("statements are deterministic");
            }
        }
        Ok(())
    }
}

/// A connection that checks the statements of clients.
pub struct Guarded {
    own: Connection,
    dir: PathBuf,
    is_for_client: Arc<AtomicBool>,
    has_largest_rowid: Arc<AtomicBool>,
}

impl Guarded {
    fn open(file: &Path, flags: OpenFlags) -> rusqlite::Result<Self> {
        let own = Connection::open_with_flags(file, flags)?;
        let (is_for_client, has_largest_rowid) = <(Arc<AtomicBool>, Arc<AtomicBool>)>::default();
        let (is_checked, is_limited, noted) =
            (is_for_client.clone(), is_for_client.clone(), has_largest_rowid.clone());
        own.authorizer(Some(move |context: AuthContext<'_>| {
            if is_checked.load(Relaxed) && is_forbidden(context) {
                Authorization::Deny
            } else {
                Authorization::Allow
            }
        }));
        own.progress_handler(MAX_STEPS, Some(move || is_limited.load(Relaxed)));
        own.update_hook(Some(move |_, _: &str, _: &str, rowid| {
            _ = noted.fetch_or(rowid == i64::MAX, Relaxed)
        }));
        Ok(Self { own, dir: file.with_file_name(""), is_for_client, has_largest_rowid })
    }

    /// The outer error is one that another node might not have.
    fn run(&self, statements: &[Statement]) -> rusqlite::Result<Rows> {
        self.is_for_client.store(true, Relaxed);
        let rows = statements.iter().try_fold(Vec::new(), |_, statement| self.rows(statement));
        self.is_for_client.store(false, Relaxed);
        let has_largest_rowid = self.has_largest_rowid.swap(false, Relaxed);
        match rows.as_ref().err().and_then(Error::sqlite_error_code) {
            // SQLite takes an empty statement for a misuse.
            None | Some(Unknown | ConstraintViolation | TypeMismatch | TooBig | ApiMisuse) => {}
            Some(AuthorizationForStatementDenied | OperationInterrupted) => {}
            Some(ReadOnly) if self.own.is_readonly("main")? => {}
            Some(_) => return rows.map(Ok),
        }
        if has_largest_rowid {
            return Ok(Err("the largest rowid must not be used".into()));
        }
        Ok(rows.map_err(|error| error.to_string()))
    }

    fn rows(&self, Statement(text, parameters): &Statement) -> rusqlite::Result<Vec<Vec<Value>>> {
        let parameters = parameters.iter().cloned().map(|value| match value {
            Value::Null => Sql::Null,
            Value::Integer(number) => Sql::Integer(number),
            Value::Real(number) => Sql::Real(number),
            Value::Text(text) => Sql::Text(text),
            Value::Blob(bytes) => Sql::Blob(bytes),
        });
        let mut size_bytes = 0;
        let mut value = |value: ValueRef<'_>| {
            size_bytes += 8 + value.as_bytes().map_or(0, <[u8]>::len);
            Ok(match value {
                _ if size_bytes > MAX_RESULT_BYTES => {
                    return Err(failure("the result exceeds 8 MiB"));
                }
                ValueRef::Null => Value::Null,
                ValueRef::Integer(number) => Value::Integer(number),
                ValueRef::Real(number) => Value::Real(number),
                ValueRef::Text(text) => Value::Text(String::from_utf8_lossy(text).into()),
                ValueRef::Blob(bytes) => Value::Blob(bytes.into()),
            })
        };
        let mut statement = self.own.prepare(text)?;
        let columns = statement.column_count();
        let row = |row: &rusqlite::Row<'_>| {
            (0..columns).map(|column| value(row.get_ref(column)?)).collect()
        };
        statement.query_map(params_from_iter(parameters), row)?.collect()
    }
}

fn is_forbidden(context: AuthContext<'_>) -> bool {
    use AuthAction::*;
    match context.action {
        Attach { .. }
        | Transaction { .. }
        | Savepoint { .. }
        | CreateVtable { .. }
        | Analyze { .. } => true,
        // `ALTER TABLE` runs this one.
        Pragma { pragma_name, .. } => pragma_name != "quick_check",
        Insert { .. } => context.database_name == Some("temp"),
        _ => false,
    }
}

fn failure(why: &str) -> Error {
    Error::UserFunctionError(why.into())
}

fn copy(from: &Connection, to: &mut Connection) -> io::Result<()> {
    match sql(|| Backup::new(from, to)?.step(-1))? {
        StepResult::Done => Ok(()),
        other => Err(io::Error::other(format!("the database was not copied: {other:?}"))),
    }
}

fn sql<T>(work: impl FnOnce() -> rusqlite::Result<T>) -> io::Result<T> {
    work().map_err(io::Error::other)
}
