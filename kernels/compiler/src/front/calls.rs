//! Calls of functions: the module's own, ids of actors, and how arguments are passed.

use proc_macro2::Ident;
use syn::punctuated::Punctuated;
use syn::{Expr, ExprCall, Path, Token};

use super::body::{Checker, Hint, Origin, copy_of};
use super::builtins::bits_type;
use super::errors::{At, sketch};
use super::infer::{Type, float_named, primitive_named};
use super::tree::{ArgumentNode, Finish, Node, PlaceNode, with_temporary};
use super::world::Named;
use super::{advice, refuse};
use crate::ir::{self, Argument, Builtin, ExprKind, ParamKind, Pass};

pub type Arguments = Punctuated<Expr, Token![,]>;

impl Checker<'_, '_> {
    pub fn call(&mut self, e: &Expr, call: &ExprCall, hint: Hint) -> Node {
        let at = At::of(e);
        let Expr::Path(function) = &*call.func else {
            self.error(&call.func, "cannot call this expression: call a function of this module by its name");
            return Node::error(at);
        };
        let path = &function.path;
        let segments: Vec<&Ident> = path.segments.iter().map(|segment| &segment.ident).collect();
        if let Some(node) = self.intrinsic(call, at, hint) {
            return node;
        }
        if let [ty, name] = segments[..]
            && ["Ring", "Map", "Set", "List", "Dict"].iter().any(|collection| ty == collection)
            && self.owner_named(ty).is_none()
        {
            if ty == "List" && name == "from" && call.args.len() == 1 && path.segments[0].arguments.is_empty() {
                return self.list_from(name, call, hint);
            }
            return self.empty(&path.segments[0], name, call, hint);
        }
        if let Some(segment) = path.segments.iter().find(|segment| !segment.arguments.is_empty()) {
            if segments.iter().any(|name| refuse::outside(&name.to_string()).is_some()) {
                return self.refuse_call(path, call, at);
            }
            self.error(&segment.arguments, "generic arguments are not supported: remove them");
            return Node::error(at);
        }
        match segments[..] {
            [name] if *name == "id" && self.find(name).is_none() => self.make_id(None, &call.args, at, false),
            [name] if ["Some", "Ok", "Err"].contains(&name.to_string().as_str()) && call.args.len() == 1 => {
                self.builtin_variant(&name.to_string(), call.args.first(), at, hint)
            }
            [name] => self.free_call(name, call, at),
            [module, name] if self.world.foreign_named(module).is_some() && name == "id" => {
                let foreign = self.world.foreign_named(module);
                self.make_id(foreign, &call.args, at, false)
            }
            [ty, name] if ty == "String" => self.string_function(name, call, at),
            [ty, name] if ty == "Key" => self.key_function(name, call, at),
            [ty, name] if self.names_decimal(ty) => self.decimal_function(name, call, at),
            [ty, name] if let Some(time) = self.time_named(ty) => self.time_function(time, name, call, at),
            [ty, name] => match self.owner_named(ty) {
                Some(owner) => self.associated_call(owner, name, call, at),
                None => self.call_of_number(ty, name, call, at),
            },
            _ => self.refuse_call(path, call, at),
        }
    }

    fn free_call(&mut self, name: &Ident, call: &ExprCall, at: At) -> Node {
        if let Some(local) = self.find(name) {
            if self.locals[local.0].ty != Type::Error {
                self.error(name, format!("cannot call `{name}`, which is a local variable here: rename one of them"));
            }
            return Node::error(at);
        }
        match self.world.free_function(name) {
            Some(function) => self.call_function(function, None, &call.args, name, at),
            None => self.refuse_call(&Path::from(name.clone()), call, at),
        }
    }

    fn associated_call(&mut self, owner: Named, name: &Ident, call: &ExprCall, at: At) -> Node {
        if let Some(function) = self.world.method(owner, name) {
            return self.call_function(function, None, &call.args, name, at);
        }
        let owner_name = self.world.name_of(owner).clone();
        let variant = match owner {
            Named::Enum(id) => self.world.enums[id].variants.iter().find(|variant| variant.ident == *name),
            Named::Struct(_) => None,
        };
        let message = match variant {
            Some(variant) if variant.fields.is_empty() => {
                format!("this variant has no fields: write `{owner_name}::{name}`")
            }
            Some(variant) => {
                let fields = advice::given(&variant.fields, call.args.iter().map(sketch));
                format!("fields must be named: write `{owner_name}::{name} {{ {fields} }}`")
            }
            None if *name == "default" => {
                format!("`default()` is not supported: write `{owner_name} {{ .. }}` with its fields")
            }
            None => format!("no function `{name}` in `{owner_name}`: write it in `impl {owner_name} {{ .. }}`"),
        };
        self.error(&call.func, message);
        self.check_anyway(&call.args);
        Node::error(at)
    }

    /// Checks `f64::from_bits(x)`, and reports functions that numbers do not have.
    fn call_of_number(&mut self, ty: &Ident, name: &Ident, call: &ExprCall, at: At) -> Node {
        let text = ty.to_string();
        if let (Some(float), true) = (float_named(&text), name == "from_bits") {
            let arguments = self.fixed_arguments(&call.args, &[("bits", bits_type(float))], name);
            return Node::new(Type::Float(float), at, |f| {
                ExprKind::Builtin(Builtin::FromBits, finish_all(arguments, f))
            });
        }
        let message = match (primitive_named(&text), name.to_string().as_str()) {
            (Some(_), "from") => {
                format!(
                    "write `{}`",
                    call.args.first().map_or(format!("x as {text}"), |value| advice::cast(value, &text))
                )
            }
            (Some(_), "try_from") => refuse::method("try_from").to_owned(),
            (Some(Type::Bool), "default") => "`default()` is not supported: write `false`".to_owned(),
            (Some(_), "default") => format!("`default()` is not supported: write `0{text}`"),
            (Some(_), _) => {
                format!("this function must be called as a method: write `{}`", advice::method(&call.args, name, &text))
            }
            (None, _) if text == "ActorId" => {
                "cannot construct an `ActorId` directly: use `id(key)`, or `other::id(key)` for another actor type"
                    .to_owned()
            }
            (None, _) => return self.refuse_call_path(call, at),
        };
        self.error(&call.func, message);
        self.check_anyway(&call.args);
        Node::error(at)
    }

    fn refuse_call_path(&mut self, call: &ExprCall, at: At) -> Node {
        match &*call.func {
            Expr::Path(function) => self.refuse_call(&function.path, call, at),
            _ => Node::error(at),
        }
    }

    fn refuse_call(&mut self, path: &Path, call: &ExprCall, at: At) -> Node {
        let text = sketch(path);
        let first = &path.segments[0].ident;
        let last = &path.segments[path.segments.len() - 1].ident;
        let outside = path.segments.iter().find_map(|segment| refuse::outside(&segment.ident.to_string()));
        let message = if self.world.is_refused(first) {
            self.check_anyway(&call.args);
            return Node::error(at);
        } else if let Some(advice) = outside.filter(|_| self.world.foreign_named(first).is_none()) {
            advice.to_owned()
        } else if self.world.foreign_named(first).is_some() && path.segments.len() == 3 {
            format!("fields must be named: write `{text} {{ .. }}`, as the message of `ctx.send(id, ..)`")
        } else if self.world.foreign_named(first).is_some() {
            format!(
                "cannot use this item of the actor `{first}`: use only its ids, `{first}::id(key)`, and its messages in \
                 `ctx.send(id, {first}::Message::..)`"
            )
        } else if ["Some", "Ok", "Err"].contains(&text.as_str()) {
            format!("`{text}` holds one value: write `{text}(value)`")
        } else if (self.world.named(first).is_some() || self.imported_variant(first).is_some())
            && path.segments.len() == 1
        {
            format!("fields must be named: write `{text} {{ .. }}`")
        } else if self.in_constant {
            "cannot evaluate this in a constant: use only numbers, operators and other constants".to_owned()
        } else {
            format!("no function `{last}` in this module: define it here, or in a `#[ringhold::shared]` module")
        };
        self.error(path, message);
        self.check_anyway(&call.args);
        Node::error(at)
    }

    /// Checks the arguments of a call that already has an error.
    pub fn check_anyway(&mut self, arguments: &Arguments) {
        for argument in arguments {
            if !matches!(argument, Expr::Reference(_) | Expr::Closure(_) | Expr::Range(_))
                && !self.is_reference_or_context(argument)
            {
                self.expr(argument, Hint::None);
            }
        }
    }

    fn is_reference_or_context(&self, e: &Expr) -> bool {
        let Expr::Path(path) = e else { return false };
        let local = path.path.get_ident().and_then(|ident| self.find(ident));
        local.is_some_and(|local| {
            matches!(self.locals[local.0].origin, Origin::Context | Origin::Param(Pass::Ref | Pass::RefMut))
        })
    }

    /// Checks by-value arguments against these types. A wrong number of arguments is reported, and none are returned.
    pub fn fixed_arguments(
        &mut self,
        arguments: &Arguments,
        wanted: &[(&str, Type)],
        name: &impl std::fmt::Display,
    ) -> Vec<Node> {
        let names: Vec<&str> = wanted.iter().map(|(name, _)| *name).collect();
        if !self.has_count(arguments, &names, name) {
            self.check_anyway(arguments);
            return wanted.iter().map(|_| Node::error(At::of(arguments))).collect();
        }
        arguments.iter().zip(wanted).map(|(argument, (_, ty))| self.expect(argument, ty)).collect()
    }

    pub fn has_count(&mut self, arguments: &Arguments, names: &[&str], name: &impl std::fmt::Display) -> bool {
        if arguments.len() == names.len() {
            return true;
        }
        let takes = if names.is_empty() { "nothing".to_owned() } else { format!("`{}`", names.join(", ")) };
        let message = format!("`{name}` takes {takes}: {} given", arguments.len());
        match arguments.iter().nth(names.len()) {
            Some(extra) => self.error(extra, message),
            None if arguments.is_empty() => self.error(&At::from(self.call_span), message),
            None => self.error(arguments, message),
        }
        false
    }

    pub fn call_function(
        &mut self,
        function: usize,
        receiver: Option<PlaceNode>,
        arguments: &Arguments,
        name: &Ident,
        at: At,
    ) -> Node {
        if self.in_constant {
            self.error(name, "cannot call a function in a constant: write the value");
            return Node::error(at);
        }
        let world = self.world;
        let signature = &world.functions[function];
        let number = signature.number.is_some().then(|| self.vars.integer());
        match &number {
            Some(number) => self.generic_calls.push((function, number.clone(), At::from(name.span()))),
            None => self.calls.push((function, At::from(name.span()))),
        }
        // The type parameter is wherever two copies differ.
        let of_call = |here: &Type, there: &Type| match &number {
            Some(number) => open(here, there, number),
            None => here.clone(),
        };
        let next = &world.functions[if number.is_some() { function + 1 } else { function }];
        let result = of_call(&signature.result, &next.result);
        let types: Vec<Type> =
            signature.params.iter().zip(&next.params).map(|(here, there)| of_call(&here.ty, &there.ty)).collect();
        let types = &types[usize::from(receiver.is_some())..];
        let params = &signature.params[usize::from(receiver.is_some())..];
        let names: Vec<String> = params.iter().map(|param| param.ident.to_string()).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        self.call_span = name.span();
        if !self.has_count(arguments, &names, name) {
            self.check_anyway(arguments);
            return Node::error(at).retyped(result);
        }
        let mut temporary = None;
        let mut nodes = Vec::new();
        if let Some(mut place) = receiver {
            temporary = place.take_temporary();
            nodes.push(self.receiver(place, signature.params[0].pass));
        }
        for ((argument, param), ty) in arguments.iter().zip(params).zip(types) {
            let node = self.argument(argument, param.kind, param.pass, ty);
            if nodes.iter().any(|other| borrows_clash(other, &node)) {
                let advice =
                    "this argument overlaps with a `&mut` argument of the same call: copy the one that is only read";
                self.error(argument, format!("{advice} into a `let` first"));
            }
            nodes.push(node);
        }
        let node = Node::new(result, at, move |f| {
            let arguments: Vec<Argument> = nodes.into_iter().map(|node| node.finish(f)).collect();
            let function = match &number {
                Some(number) => copy_of(function, Ok(f.ty(number, at))),
                None => function,
            };
            ExprKind::Call { function: f.call(function, &arguments), arguments }
        });
        with_temporary(temporary, node.pointing_at(name.span()))
    }

    /// Takes a reference to the receiver, as the method asks for.
    fn receiver(&mut self, mut place: PlaceNode, pass: Pass) -> ArgumentNode {
        place.bare = false;
        match pass {
            Pass::Value => ArgumentNode::Value(place.read()),
            Pass::Ref => ArgumentNode::Ref(place),
            Pass::RefMut => {
                if self.locals[place.root.0].origin != Origin::Temporary || place.deref {
                    self.require_mutable(&place);
                }
                ArgumentNode::RefMut(place)
            }
        }
    }

    fn argument(&mut self, e: &Expr, kind: ParamKind, pass: Pass, ty: &Type) -> ArgumentNode {
        if kind == ParamKind::Context {
            if self.context_named(e).is_none() {
                self.error(e, "this parameter is the context: pass `ctx` unchanged");
            }
            return ArgumentNode::Context;
        }
        if pass == Pass::Value {
            return ArgumentNode::Value(self.expect(e, ty));
        }
        if let Expr::Reference(reference) = e
            && is_value(advice::under_parentheses(&reference.expr))
        {
            let mutable = reference.mutability.is_some();
            let value = self.expect(&reference.expr, ty);
            if pass == Pass::RefMut && !mutable {
                self.error(
                    e,
                    format!("this parameter is a mutable reference: write `&mut {}`", sketch(&reference.expr)),
                );
            }
            let lent = Type::Ref(Box::new(value.ty.clone()), mutable);
            return ArgumentNode::Value(Node::new(lent, At::of(e), move |f| {
                ExprKind::BorrowTemporary(value.boxed(f), mutable)
            }));
        }
        if matches!(
            advice::under_parentheses(e),
            Expr::If(_) | Expr::Match(_) | Expr::Block(_) | Expr::Call(_) | Expr::MethodCall(_)
        ) {
            let wanted = Type::Ref(Box::new(ty.clone()), pass == Pass::RefMut);
            let node = self.expr(e, Hint::None);
            if !matches!(self.vars.shallow(&node.ty), Type::Ref(..) | Type::Error) {
                let sign = if pass == Pass::RefMut { "&mut " } else { "&" };
                let advice = "expected a reference: bind the value with `let` first, and write";
                self.error(e, format!("{advice} `{sign}value`"));
                return ArgumentNode::Value(node.retyped(Type::Error));
            }
            self.coerce(&node.ty, e, &wanted);
            return ArgumentNode::Value(node);
        }
        let place = self.referenced(e, pass);
        if place.ty != Type::Error {
            self.same(&place.ty, ty, e);
        }
        if pass == Pass::RefMut {
            self.require_mutable(&place);
        }
        match pass {
            _ if place.temporary.is_some() => ArgumentNode::Value(self.reference(place, pass == Pass::RefMut)),
            Pass::RefMut => ArgumentNode::RefMut(place),
            _ => ArgumentNode::Ref(place),
        }
    }

    /// The place that a reference argument points to.
    fn referenced(&mut self, e: &Expr, pass: Pass) -> PlaceNode {
        let sign = if pass == Pass::RefMut { "&mut " } else { "&" };
        let text = sketch(e);
        let Expr::Reference(reference) = e else {
            let mut place = self.place_or_reference(e);
            let was_reference = self.locals[place.root.0].was_reference && pass == Pass::Ref && !place.is_value();
            if !place.bare && !was_reference && place.ty != Type::Error {
                let way =
                    if place.temporary.is_some() { "bind the value with `let` first, and write" } else { "write" };
                let example = if place.temporary.is_some() { format!("{sign}value") } else { format!("{sign}{text}") };
                self.error(e, format!("expected a reference: {way} `{example}`"));
                place.ty = Type::Error;
            }
            place.bare = false;
            return place;
        };
        if pass == Pass::RefMut && reference.mutability.is_none() {
            self.error(e, format!("this parameter is a mutable reference: write `&mut {}`", sketch(&reference.expr)));
        }
        let mut place = self.place_or_reference(&reference.expr);
        let inner = sketch(&reference.expr);
        if place.bare && place.ty != Type::Error {
            self.error(e, format!("`{inner}` is already a reference: write `{inner}`"));
            place.ty = Type::Error;
        } else if place.is_value() && place.ty != Type::Error {
            self.error(e, format!("cannot borrow a temporary value: bind it with `let` first, and write `{sign}name`"));
            place.ty = Type::Error;
        }
        place.bare = false;
        place
    }
}

/// Returns whether one argument mutably borrows storage that the other also refers to.
fn borrows_clash(a: &ArgumentNode, b: &ArgumentNode) -> bool {
    match (a, b) {
        (ArgumentNode::RefMut(a), ArgumentNode::RefMut(b) | ArgumentNode::Ref(b))
        | (ArgumentNode::Ref(a), ArgumentNode::RefMut(b)) => a.overlaps(b),
        _ => false,
    }
}

/// Returns whether this is a value rather than a place.
fn is_value(e: &Expr) -> bool {
    match e {
        Expr::Unary(unary) => !matches!(unary.op, syn::UnOp::Deref(_)),
        Expr::Lit(_)
        | Expr::Array(_)
        | Expr::Repeat(_)
        | Expr::Struct(_)
        | Expr::Tuple(_)
        | Expr::Binary(_)
        | Expr::Cast(_) => true,
        _ => false,
    }
}

/// Returns a type of a generic function, with `number` wherever its copies differ.
fn open(here: &Type, there: &Type, number: &Type) -> Type {
    match (here, there) {
        (Type::Array(a, length), Type::Array(b, _)) => Type::Array(Box::new(open(a, b, number)), *length),
        (Type::Ref(a, mutable), Type::Ref(b, _)) => Type::Ref(Box::new(open(a, b, number)), *mutable),
        (Type::Builtin(made, a), Type::Builtin(_, b)) => {
            Type::Builtin(*made, a.iter().zip(b).map(|(a, b)| open(a, b, number)).collect())
        }
        _ if here == there => here.clone(),
        _ => number.clone(),
    }
}

/// Returns the value in the place. For a temporary, that is the original value.
pub fn value_of(mut place: PlaceNode) -> Node {
    match place.take_temporary() {
        Some((_, value)) if place.projections.is_empty() && !place.deref => value,
        Some((_, value)) => {
            place.temporary = Some(Box::new(value));
            place.read()
        }
        None => place.read(),
    }
}

pub fn finish_all(nodes: Vec<Node>, f: &mut Finish) -> Vec<ir::Expr> {
    nodes.into_iter().map(|node| node.finish(f)).collect()
}
