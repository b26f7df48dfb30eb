//! Completions and the manual page, generated from the definition of the command line.

use std::io::Write as _;
use std::process::ExitCode;

use clap::{Arg, Command, CommandFactory as _};
use clap_complete::Shell;

use crate::args::{Arguments, STATUS, STATUSES};
use crate::exit::Outcome;

pub fn completions(shell: Shell) -> Outcome {
    // The generators also offer hidden commands.
    let whole = Arguments::command();
    let mut visible = Command::new("redlock")
        .version(env!("CARGO_PKG_VERSION"))
        .propagate_version(true)
        .args(whole.get_arguments())
        .subcommands(whole.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()));

    let mut text = Vec::new();
    clap_complete::generate(shell, &mut visible, "redlock", &mut text);
    std::io::stdout().write_all(&text)?;
    Ok(ExitCode::SUCCESS)
}

/// Prints redlock(1), one page with all commands.
pub fn manual() -> Outcome {
    let mut command = Arguments::command();
    command.build();
    let page = clap_mangen::Man::new(command.clone()).title("REDLOCK").section("1").manual("redlock");

    let mut text = Vec::new();
    page.render_title(&mut text)?;
    page.render_name_section(&mut text)?;
    write!(text, "{}", include_str!("manual/description.roff"))?;
    write!(text, "{}", include_str!("manual/output.roff"))?;

    writeln!(text, ".SH COMMANDS")?;
    for mut subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()).cloned() {
        let usage = subcommand.render_usage().to_string();
        let forms: Vec<&str> = usage.trim_start_matches("Usage: ").lines().map(str::trim).collect();
        writeln!(text, ".SS {}", escape_roff(&forms.join(", or ")))?;

        let about = subcommand.get_long_about().or(subcommand.get_about());
        writeln!(text, "{}", escape_roff(&about.map(ToString::to_string).unwrap_or_default()))?;
        for argument in
            subcommand.get_arguments().filter(|argument| !argument.is_global_set() && !argument.is_hide_set())
        {
            if !matches!(argument.get_id().as_str(), "help" | "version") {
                write!(text, "{}", argument_entry(argument))?;
            }
        }
    }

    // The options for the nodes, which follow those of the program itself.
    page.render_options_section(&mut text)?;
    writeln!(text, ".SH EXIT STATUS\n{}", escape_roff(STATUS))?;
    for (number, meaning) in STATUSES {
        writeln!(text, ".TP\n.B {number}\n{}", escape_roff(meaning))?;
    }
    write!(text, "{}", include_str!("manual/context.roff"))?;

    std::io::stdout().write_all(&text)?;
    Ok(ExitCode::SUCCESS)
}

/// An option or an argument of a command: its names, its meaning, and its values.
fn argument_entry(argument: &Arg) -> String {
    let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    let short = argument.get_short().map_or(String::new(), |short| format!("-{short}, "));
    let mut text = format!(".TP\n\\fB{}\\fR\n{}\n", escape_roff(&format!("{short}{argument}")), escape_roff(&help));

    let values = argument.get_possible_values();
    if values.iter().any(|value| value.get_help().is_some()) {
        let values = values.iter().map(|value| {
            format!("{}: {}", value.get_name(), value.get_help().map(ToString::to_string).unwrap_or_default())
        });
        text += &format!(".br\n{}\n", escape_roff(&values.collect::<Vec<_>>().join("; ")));
    }

    if argument.get_action().takes_values()
        && let [default] = argument.get_default_values()
    {
        text += &format!("[default: {}]\n", escape_roff(&default.to_string_lossy()));
    }
    text
}

/// Escapes text for roff.
fn escape_roff(text: &str) -> String {
    text.replace('\\', "\\e").replace('-', "\\-").replace("\n\n", "\n.PP\n")
}
