//! The arguments of `#[ringhold::actor(..)]`.

use proc_macro2::{Ident, TokenStream};
use syn::parse::{Parse, ParseStream, Parser};
use syn::punctuated::Punctuated;
use syn::{Expr, ExprLit, Lit, MetaNameValue, Token};

use super::errors::Errors;

/// Longest registered name, in bytes.
const NAME_MAX: usize = 64;
/// A thread, a warp, and blocks whose threads are whole warps that halve evenly.
const THREADS: [u32; 7] = [1, 32, 64, 128, 256, 512, 1024];

/// The attribute's options. `None` stands for an option that is not given.
#[derive(Default)]
pub struct Options {
    pub name: Option<String>,
    pub threads_per_actor: Option<u32>,
    pub version: Option<u32>,
    pub key: Option<syn::Type>,
}

/// One option. That of `key` is a type, and all others are expressions.
enum Argument {
    Key(Ident, Box<syn::Type>),
    Other(Box<MetaNameValue>),
}

impl Parse for Argument {
    fn parse(input: ParseStream) -> syn::Result<Argument> {
        if !input.fork().parse::<Ident>().is_ok_and(|name| name == "key") {
            return Ok(Argument::Other(Box::new(input.parse()?)));
        }
        let name = input.parse()?;
        input.parse::<Token![=]>()?;
        Ok(Argument::Key(name, Box::new(input.parse()?)))
    }
}

pub fn parse(arguments: TokenStream, errors: &Errors) -> Options {
    let mut options = Options::default();
    let parser = Punctuated::<Argument, Token![,]>::parse_terminated;
    let pairs = match parser.parse2(arguments.clone()) {
        Ok(pairs) => pairs,
        Err(_) => {
            errors.at(
                &arguments,
                "write `#[ringhold::actor]`, or options as in `#[ringhold::actor(name = \"bank.account\")]`",
            );
            return options;
        }
    };
    for pair in pairs {
        match pair {
            Argument::Key(name, _) if options.key.is_some() => errors.at(&name, "given twice: remove one"),
            Argument::Key(_, ty) => options.key = Some(*ty),
            Argument::Other(pair) => option(&pair, &mut options, errors),
        }
    }
    options
}

fn option(pair: &MetaNameValue, options: &mut Options, errors: &Errors) {
    let twice = || errors.at(&pair.path, "given twice: remove one");
    if pair.path.is_ident("name") {
        let name = registered_name(&pair.value, errors);
        if options.name.is_some() {
            twice();
        }
        options.name = options.name.take().or(name);
    } else if pair.path.is_ident("threads_per_actor") {
        let threads = threads_per_actor(&pair.value, errors);
        if options.threads_per_actor.is_some() {
            twice();
        }
        options.threads_per_actor = options.threads_per_actor.or(threads);
    } else if pair.path.is_ident("version") {
        let version = version(&pair.value, errors);
        if options.version.is_some() {
            twice();
        }
        options.version = options.version.or(version);
    } else {
        let all = "unknown option: the options are `name = \"bank.account\"`, `key = u64`, `threads_per_actor = 32` and `version = 2`";
        errors.at(&pair.path, all);
    }
}

fn registered_name(value: &Expr, errors: &Errors) -> Option<String> {
    let Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) = value else {
        errors.at(value, "the name must be a string: write `name = \"bank.account\"`");
        return None;
    };
    let name = text.value();
    let starts_well = name.starts_with(|c: char| c.is_ascii_alphabetic());
    let goes_on_well = name.bytes().all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b));
    if !starts_well || !goes_on_well || name.len() > NAME_MAX {
        let rule = format!(
            "invalid name for an actor type: use up to {NAME_MAX} letters, digits, `_`, `.` and `-`, starting with a letter"
        );
        errors.at(text, rule);
        return None;
    }
    Some(name)
}

fn threads_per_actor(value: &Expr, errors: &Errors) -> Option<u32> {
    let number = match value {
        Expr::Lit(ExprLit { lit: Lit::Int(number), .. }) => number.base10_parse::<u32>().ok(),
        _ => None,
    };
    if !number.is_some_and(|number| THREADS.contains(&number)) {
        let rule = "`threads_per_actor` must be one thread, a warp or a block: write 1, 32, 64, 128, 256, 512 or 1024";
        errors.at(value, rule);
        // Treat it as wide, so that its loops cause no further errors.
        return Some(THREADS[1]);
    }
    number
}

fn version(value: &Expr, errors: &Errors) -> Option<u32> {
    let number = match value {
        Expr::Lit(ExprLit { lit: Lit::Int(number), .. }) => number.base10_parse::<u32>().ok(),
        _ => None,
    };
    if number.is_none_or(|number| number == 0) {
        errors.at(value, "invalid version: versions start at 1, so write `version = 2` for the second");
        return Some(u32::MAX);
    }
    number
}
