//! Runs scripts.

use std::cell::RefCell;
use std::collections::HashMap;
use std::{fmt, mem};

use mlua::{Error, Function, Lua, Result, Table, Value, Variadic};

use crate::{Answer, Keyspace};

thread_local! {
    static INTERPRETER: Interpreter = Interpreter::new().expect("Lua has what scripts need");
    /// What the running script works on, and the time.
    static CURRENT: RefCell<(Keyspace, u64)> = RefCell::default();
}

struct Interpreter {
    lua: Lua,
    /// By their source.
    compiled: RefCell<HashMap<Vec<u8>, Function>>,
}

pub(crate) fn run(data: &mut Keyspace, time_us: u64, source: &[u8], keys: &[&[u8]], arguments: &[&[u8]]) -> Answer {
    CURRENT.set((mem::take(data), time_us));
    let answer = INTERPRETER.with(|interpreter| interpreter.run(source, keys, arguments));
    *data = CURRENT.take().0;
    answer.unwrap_or_else(|error| match &error {
        Error::CallbackError { cause, .. } if let Some(Refusal(text)) = cause.downcast_ref() => {
            Answer::Error(text.clone())
        }
        _ => panic!("a script failed: {error}\n{}", source.escape_ascii()),
    })
}

impl Interpreter {
    fn new() -> Result<Interpreter> {
        let lua = Lua::new();
        let redis = lua.create_table()?;
        redis.set("call", lua.create_function(call)?)?;
        redis.set("pcall", lua.create_function(|lua, words: Variadic<Value>| value(lua, execute(&words)?))?)?;
        lua.globals().set("redis", redis)?;
        Ok(Interpreter { lua, compiled: RefCell::default() })
    }

    fn run(&self, source: &[u8], keys: &[&[u8]], arguments: &[&[u8]]) -> Result<Answer> {
        for (name, words) in [("KEYS", keys), ("ARGV", arguments)] {
            let words = words.iter().map(|word| self.lua.create_string(word)).collect::<Result<Vec<_>>>()?;
            self.lua.globals().raw_set(name, self.lua.create_sequence_from(words)?)?;
        }
        let known = self.compiled.borrow().get(source).cloned();
        let function = match known {
            Some(function) => function,
            None => {
                let function = self.lua.load(source).into_function()?;
                self.compiled.borrow_mut().insert(source.to_vec(), function.clone());
                function
            }
        };
        answer(function.call(())?)
    }
}

/// An error of a command, which ends the script.
#[derive(Debug)]
struct Refusal(String);

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refusal {}

/// `redis.call`
fn call(lua: &Lua, words: Variadic<Value>) -> Result<Value> {
    match execute(&words)? {
        Answer::Error(text) => Err(Error::external(Refusal(text))),
        answer => value(lua, answer),
    }
}

fn execute(words: &[Value]) -> Result<Answer> {
    let words = words.iter().map(word).collect::<Result<Vec<_>>>()?;
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    Ok(CURRENT.with_borrow_mut(|(data, time_us)| data.run(*time_us, &words)))
}

/// An argument of a command. Redis 7.2.4 fails only on large numbers that are round, which tests would rarely meet, so
/// this refuses all large ones.
fn word(value: &Value) -> Result<Vec<u8>> {
    match value {
        Value::String(text) => Ok(text.as_bytes().to_vec()),
        Value::Integer(number) if number.abs() < 10_000 => Ok(number.to_string().into_bytes()),
        Value::Number(number) if number.abs() < 10_000.0 => Ok(number.to_string().into_bytes()),
        other => Err(Error::runtime(format!("commands take strings and small numbers, not {other:?}"))),
    }
}

/// Converts the answer to a command as servers do ("Redis Lua API", data type conversion).
fn value(lua: &Lua, answer: Answer) -> Result<Value> {
    Ok(match answer {
        Answer::Okay => Value::Table(lua.create_table_from([("ok", "OK")])?),
        Answer::Nil => Value::Boolean(false),
        Answer::Error(text) => Value::Table(lua.create_table_from([("err", text)])?),
        Answer::Number(number) => Value::Number(number as f64),
        Answer::Text(text) => Value::String(lua.create_string(text)?),
        Answer::List(list) => {
            let list = list.into_iter().map(|answer| value(lua, answer)).collect::<Result<Vec<_>>>()?;
            Value::Table(lua.create_sequence_from(list)?)
        }
    })
}

/// Converts what a script returns.
fn answer(value: Value) -> Result<Answer> {
    Ok(match value {
        Value::Nil | Value::Boolean(false) => Answer::Nil,
        Value::Boolean(true) => Answer::Number(1),
        Value::Integer(number) => Answer::Number(number),
        Value::Number(number) => Answer::Number(number as i64),
        Value::String(text) => Answer::Text(text.as_bytes().to_vec()),
        Value::Table(table) => list(table)?,
        other => return Err(Error::runtime(format!("a script returns {other:?}"))),
    })
}

fn list(table: Table) -> Result<Answer> {
    if table.contains_key("ok")? {
        return Ok(Answer::Okay);
    }
    if let Some(text) = table.get::<Option<String>>("err")? {
        return Ok(Answer::Error(text));
    }
    let values = table.sequence_values::<Value>();
    Ok(Answer::List(values.map(|value| answer(value?)).collect::<Result<_>>()?))
}
