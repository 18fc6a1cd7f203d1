//! SQLite as a [`DiskService`]. A command is a transaction, and a query is a `SELECT`.
//!
//! The nodes replicate statements, and each runs them itself. These rules keep them deterministic:
//!
//! - Functions that read the clock, chance or the connection's past fail. Pass such values as parameters.
//! - Statements cannot change the connection: no `PRAGMA`, `ATTACH`, `BEGIN`, temporary or virtual table.
//! - Each transaction has a savepoint, so its result does not depend on the batch. Foreign keys are off,
//!   because a deferred one would fail the whole batch.
//! - Only errors of the statement become responses. Those of the disk stop the node.
//! - All nodes have one version of SQLite, and so one order of rows. Never use the largest rowid: SQLite
//!   chooses the next ones at random.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use rusqlite::backup::{Backup, StepResult};
use rusqlite::functions::FunctionFlags;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::types::Value as Sql;
use rusqlite::{Connection, ErrorCode, OpenFlags, params_from_iter};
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

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Value {
    Null,
    Integer(i64),
    Real(f64),
    Text(String),
    Blob(Vec<u8>),
}

/// One statement with its parameters.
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
            let fail = move |_: &rusqlite::functions::Context<'_>| -> rusqlite::Result<i64> {
                Err(rusqlite::Error::UserFunctionError(
                    format!("{name}() is not deterministic").into(),
                ))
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
    /// Begins the batch. If a statement with `OR ROLLBACK` has undone it, its transactions run again.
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
}

impl Guarded {
    fn open(file: &Path, flags: OpenFlags) -> rusqlite::Result<Self> {
        let own = Connection::open_with_flags(file, flags)?;
        let is_for_client = Arc::new(AtomicBool::new(false));
        let is_checked = is_for_client.clone();
        own.authorizer(Some(move |context: AuthContext<'_>| {
            match !is_checked.load(Relaxed) || is_permitted(context) {
                true => Authorization::Allow,
                false => Authorization::Deny,
            }
        }));
        Ok(Self { own, dir: file.with_file_name(""), is_for_client })
    }

    /// The outer error is one that another node might not have.
    fn run(&self, statements: &[Statement]) -> rusqlite::Result<Rows> {
        self.is_for_client.store(true, Relaxed);
        let rows = statements.iter().try_fold(Vec::new(), |_, statement| self.rows(statement));
        self.is_for_client.store(false, Relaxed);
        match rows.as_ref().err().and_then(rusqlite::Error::sqlite_error_code) {
            None
            | Some(ErrorCode::Unknown | ErrorCode::ConstraintViolation | ErrorCode::TypeMismatch)
            | Some(ErrorCode::TooBig | ErrorCode::AuthorizationForStatementDenied) => {}
            Some(ErrorCode::ReadOnly) if self.own.is_readonly("main")? => {}
            Some(_) => return rows.map(Ok),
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
        let value = |value| match value {
            Sql::Null => Value::Null,
            Sql::Integer(number) => Value::Integer(number),
            Sql::Real(number) => Value::Real(number),
            Sql::Text(text) => Value::Text(text),
            Sql::Blob(bytes) => Value::Blob(bytes),
        };
        let mut statement = self.own.prepare(text)?;
        let columns = statement.column_count();
        let row = |row: &rusqlite::Row<'_>| {
            (0..columns).map(|column| row.get(column).map(value)).collect()
        };
        statement.query_map(params_from_iter(parameters), row)?.collect()
    }
}

fn is_permitted(context: AuthContext<'_>) -> bool {
    let is_of_client = |table: &str| {
        let table = table.to_lowercase();
        !["synod_", "pragma_", "dbstat"].iter().any(|prefix| table.starts_with(prefix))
    };
    match context.action {
        // Renaming a table updates the empty temporary schema.
        AuthAction::Read { table_name: "sqlite_temp_master", .. } => true,
        AuthAction::Update { table_name: "sqlite_temp_master", .. } => true,
        _ if context.database_name == Some("temp") => false,
        // The pages of a table differ between the nodes, because their batches do.
        AuthAction::Read { column_name: "rootpage", .. } => false,
        AuthAction::Select
        | AuthAction::Function { .. }
        | AuthAction::Recursive
        | AuthAction::Reindex { .. } => true,
        AuthAction::CreateView { .. } | AuthAction::DropView { .. } => true,
        AuthAction::Read { table_name, .. }
        | AuthAction::Insert { table_name }
        | AuthAction::Update { table_name, .. }
        | AuthAction::Delete { table_name }
        | AuthAction::CreateTable { table_name }
        | AuthAction::AlterTable { table_name, .. }
        | AuthAction::DropTable { table_name }
        | AuthAction::CreateIndex { table_name, .. }
        | AuthAction::DropIndex { table_name, .. }
        | AuthAction::CreateTrigger { table_name, .. }
        | AuthAction::DropTrigger { table_name, .. } => is_of_client(table_name),
        _ => false,
    }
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
