//! The interface for programs: `include/redlock.json`, and the declarations of the packages for Python and Ruby.

use std::fmt::Write as _;

use crate::model::{Function, Interface};

/// A machine-readable description, from which bindings take their declarations.
pub fn json(interface: &Interface, abi_version: u32) -> String {
    let types = interface.types().map(|one| {
        let kind = one.alias_of.as_deref().unwrap_or("opaque");
        let freed_by = one.freed_by().map_or_else(|| "null".to_owned(), |function| format!("\"{function}\""));
        format!(r#"{{"name": "{}", "kind": "{kind}", "freed_by": {freed_by}}}"#, one.name)
    });
    let constants = interface.constants().map(|one| format!(r#"{{"name": "{}", "value": {}}}"#, one.name, one.value));
    let functions = interface.functions().map(|function| {
        let parameters = function.parameters.iter().map(|parameter| {
            let nullable = function.is_nullable(parameter);
            format!(r#"{{"name": "{}", "type": "{}", "nullable": {nullable}}}"#, parameter.name, parameter.kind)
        });
        format!(
            r#"{{"name": "{}", "returns": "{}", "parameters": [{}], "waits": "{}"}}"#,
            function.name,
            function.returns,
            parameters.collect::<Vec<_>>().join(", "),
            function.waits()
        )
    });
    let version = &interface.version;
    let mut out = format!(
        "{{\n  \"library\": \"redlock\",\n  \"version\": \"{version}\",\n  \"soname\": \"libredlock.so.{abi_version}\""
    );
    let lists: [(&str, Vec<String>); 3] =
        [("types", types.collect()), ("constants", constants.collect()), ("functions", functions.collect())];
    for (name, items) in lists {
        write!(out, ",\n  \"{name}\": [\n    {}\n  ]", items.join(",\n    ")).expect("a String grows");
    }
    out + "\n}\n"
}

/// For ctypes. Objects are pointers; texts and bytes are both `c_char_p`, which accepts `bytes`.
pub fn python(interface: &Interface) -> String {
    let kind = |kind: &str| match kind {
        "void" => "None".to_owned(),
        "redlock_status_t" => "c_int32".to_owned(),
        "const char *" | "const void *" => "c_char_p".to_owned(),
        pointer if pointer.ends_with('*') => "P".to_owned(),
        number => format!("c_{}", number.trim_end_matches("_t")).replace("c_size", "c_size_t"),
    };
    let mut out = "#: The library has every function below from this version on.\n".to_owned();
    let version: Vec<&str> = interface.version.split('.').take(2).collect();
    out += &format!("NEEDED = ({})\n\n", version.join(", "));
    for constant in interface.constants() {
        out += &format!("{} = {}\n", constant.name.trim_start_matches("REDLOCK_"), constant.value);
    }
    out += "\nP = c_void_p\n#: For each function the type of its result and of its parameters. Objects are pointers.\n";
    out += "FUNCTIONS: dict[str, tuple[Any, list[Any]]] = {\n";
    for function in interface.functions() {
        let returns = if function.returns_bytes() { "P".to_owned() } else { kind(&function.returns) };
        let parameters: Vec<String> = function.parameters.iter().map(|parameter| kind(&parameter.kind)).collect();
        out += &format!("    \"{}\": ({returns}, [{}]),\n", function.name, parameters.join(", "));
    }
    out += "}\n#: The functions that may wait.\nWAITING = {\n";
    for function in interface.functions().filter(|function| function.waits() != "never") {
        out += &format!("    \"{}\",\n", function.name);
    }
    out + "}\n"
}

/// For the gem `ffi`.
pub fn ruby(interface: &Interface) -> String {
    let kind = |kind: &str| match kind {
        "redlock_status_t" => "int32".to_owned(),
        "const char *" => "string".to_owned(),
        pointer if pointer.ends_with('*') => "pointer".to_owned(),
        "size_t" => "size_t".to_owned(),
        number => number.trim_end_matches("_t").to_owned(),
    };
    // The methods of the module have these names, and `inspect` would replace Ruby's own. Ruby's strings may be binary anyway.
    let has_variant_for_bytes =
        |function: &Function| interface.functions().any(|other| other.name == format!("{}_bytes", function.name));
    let mut out = "# name => [parameters, result, waits]. Functions that wait are called without the GVL.\n".to_owned();
    out += "SIGNATURES = {\n";
    for function in interface.functions().filter(|function| !has_variant_for_bytes(function)) {
        let returns = if function.returns_bytes() { "pointer".to_owned() } else { kind(&function.returns) };
        let parameters: Vec<String> = function.parameters.iter().map(|parameter| kind(&parameter.kind)).collect();
        let waits = if function.waits() == "never" { "" } else { ", true" };
        let name = function.name.trim_start_matches("redlock_");
        out += &format!("  {name}: [%i[{}], :{returns}{waits}],\n", parameters.join(" "));
    }
    out += "}.freeze\n\nCONSTANTS = {\n";
    for constant in interface.constants() {
        out += &format!("  {}: {},\n", constant.name.trim_start_matches("REDLOCK_"), constant.value);
    }
    out + "}.freeze\n"
}

/// The constants for the package for Node.js.
pub fn typescript(interface: &Interface) -> String {
    let mut out = "// The constants of redlock.h. `make header` generates this file: do not edit it.\n".to_owned();
    for constant in interface.constants() {
        out += &format!("export const {} = {};\n", constant.name.trim_start_matches("REDLOCK_"), constant.value);
    }
    out
}
