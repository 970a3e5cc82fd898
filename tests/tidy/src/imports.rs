//! Which file of a crate imports which.
//!
//! A file imports another if it names an item that the other defines, in a `use` or in any path,
//! also within a macro. Paths are followed through `crate`, `super`, `self`, child modules, globs
//! and re-exports. A parent and its child are files like any others. These are no imports:
//! - `mod name;`, and a re-export whose name the file does not use itself;
//! - code under `#[cfg(test)]`, and comments;
//! - a call of a method, because only the compiler knows the type of its receiver.

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use std::collections::{BTreeMap, BTreeSet};

/// Crates or files, each with those that it imports.
pub type Graph = BTreeMap<String, BTreeSet<String>>;

type Path = Vec<String>;

/// Returns the imports of the files of the crate that begins at the file `root`. `read` returns the
/// text of a file, if it exists.
///
/// # Panics
/// Panics if a file is not Rust.
pub fn of_crate(root: &str, read: &dyn Fn(&str) -> Option<String>) -> Graph {
    let folder = root.rsplit_once('/').map_or(".", |(folder, _)| folder);
    let mut modules = Modules::default();
    let mut next = vec![(Path::new(), root.to_owned())];
    while let Some((path, file)) = next.pop() {
        let Some(text) = read(&file) else { continue };
        let tokens = text.parse().unwrap_or_else(|e| panic!("{file}: {e}"));
        let mut module = Module { file, ..Default::default() };
        module.scan(tokens, 0, true);
        for child in &module.children {
            let child = [&path[..], std::slice::from_ref(child)].concat();
            let stem = format!("{folder}/{}", child.join("/"));
            next.extend([".rs", "/mod.rs"].map(|end| (child.clone(), format!("{stem}{end}"))));
        }
        modules.0.insert(path, module);
    }
    let imports = |(at, module): (&Path, &Module)| {
        let found = module.paths.iter().filter_map(|path| modules.resolve(at, path, true, 0));
        let files = found.filter_map(|found| match found {
            Found::ItemOf(owner) if owner != *at => Some(modules.0[&owner].file.clone()),
            _ => None,
        });
        (module.file.clone(), files.collect())
    };
    modules.0.iter().map(imports).collect()
}

/// What one file declares and names.
#[derive(Default)]
struct Module {
    file: String,
    children: BTreeSet<String>,
    /// Types, traits and inline modules: what a path can continue from.
    types: BTreeSet<String>,
    /// Functions and constants.
    values: BTreeSet<String>,
    /// The name that each `use` introduces, or `*`, with its path.
    uses: Vec<(String, Path)>,
    paths: BTreeSet<Path>,
}

impl Module {
    /// Reads tokens that are within `depth` inline modules. Only those at the top define items.
    fn scan(&mut self, stream: TokenStream, depth: usize, is_top: bool) {
        let tokens: Vec<_> = stream.into_iter().collect();
        let words: Vec<_> = tokens.iter().map(word).collect();
        let word = |at: usize| words.get(at).map_or("", String::as_str);
        let in_file = |mut path: Path| {
            let supers = path.iter().take(depth).take_while(|name| *name == "super").count();
            path.drain(..supers);
            path
        };
        let mut at = 0;
        while at < tokens.len() {
            let before = |count| word(at.wrapping_sub(count));
            let find = |ends: &[&str]| (at..tokens.len()).find(|at| ends.contains(&word(*at)));
            let mut last = at;
            match &tokens[at] {
                _ if word(at) == "[cfg(test)]" => {
                    // A comma ends a field or a variant, but not the signature of an item.
                    let is_item = find(&["fn", "impl", ","]).is_some_and(|at| word(at) != ",");
                    let ends = [";", "{}", if is_item { ";" } else { "," }];
                    last = find(&ends).unwrap_or(tokens.len());
                }
                TokenTree::Group(group) => {
                    self.scan(group.stream(), depth + usize::from(before(2) == "mod"), false);
                }
                _ if word(at) == "use" && word(at + 1) != "<" => {
                    last = find(&[";"]).unwrap_or(tokens.len());
                    let is_reexport = before(1) == "pub" || before(2) == "pub";
                    for (name, path) in used(&tokens[at + 1..last], &[]) {
                        let path = in_file(path);
                        self.paths.extend((!is_reexport && name != "*").then(|| path.clone()));
                        self.uses.push((name, path));
                    }
                }
                TokenTree::Ident(name) => {
                    let mut path = vec![name.to_string()];
                    while word(last + 1) == ":" && word(last + 2) == ":" {
                        last += 3;
                        path.push(word(last).to_owned());
                    }
                    match before(1) {
                        "fn" | "type" | "const" if !is_top => {}
                        "mod" if word(at + 1) == ";" => self.children.extend(path),
                        "mod" | "struct" | "enum" | "trait" | "type" => self.types.extend(path),
                        "fn" | "const" | "static" if before(2) != "'" => self.values.extend(path),
                        // a field, a parameter or a method
                        _ if word(last + 1) == ":" && path.len() == 1 => {}
                        "." if before(2) != "." => {}
                        _ => _ = self.paths.insert(in_file(path)),
                    }
                }
                _ => {}
            }
            at = last + 1;
        }
    }
}

/// The text of a token, without the contents of braces and parentheses.
fn word(token: &TokenTree) -> String {
    match token {
        TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => "{}".into(),
        TokenTree::Group(group) if group.delimiter() == Delimiter::Parenthesis => "()".into(),
        _ => token.to_string().replace(' ', ""),
    }
}

/// The names that the tree of a `use` introduces, each with its path.
fn used(tree: &[TokenTree], prefix: &[String]) -> Vec<(String, Path)> {
    let mut all = Vec::new();
    for branch in tree.split(|token| word(token) == ",") {
        let words = branch.iter().map(word).take_while(|word| word != "as");
        let names = words.filter(|word| ![":", "{}", "*", "self"].contains(&word.as_str()));
        let path: Path = prefix.iter().cloned().chain(names).collect();
        match branch.last() {
            Some(TokenTree::Group(inner)) => {
                all.extend(used(&inner.stream().into_iter().collect::<Vec<_>>(), &path));
            }
            Some(last) if word(last) != "self" => all.push((word(last), path)),
            // The final `self` keeps the path from naming a function with the name of the module.
            Some(_) => all.extend(path.last().map(|name| {
                (name.clone(), path.iter().cloned().chain(["self".to_owned()]).collect())
            })),
            None => {}
        }
    }
    all
}

/// What a path names.
enum Found {
    Module(Path),
    ItemOf(Path),
    /// An item of another crate.
    Foreign,
}

/// Limit of the `use`s that a path is followed through; globs may form a circle.
const HOPS_MAX: usize = 6;

#[derive(Default)]
struct Modules(BTreeMap<Path, Module>);

impl Modules {
    /// Follows a path that stands in the module `from`. Only a whole one may end in a value.
    fn resolve(
        &self,
        from: &[String],
        path: &[String],
        is_whole: bool,
        hops: usize,
    ) -> Option<Found> {
        let mut at = from.to_vec();
        for (index, name) in path.iter().enumerate() {
            match name.as_str() {
                "crate" => at.clear(),
                "super" => _ = at.pop(),
                "self" => {}
                _ => match self.find(&at, name, is_whole && index + 1 == path.len(), hops) {
                    Some(Found::Module(module)) => at = module,
                    // A macro has defined the item.
                    None if index > 0 && self.0.contains_key(&at) => {
                        return Some(Found::ItemOf(at));
                    }
                    other => return other,
                },
            }
        }
        Some(Found::Module(at))
    }

    fn find(&self, at: &[String], name: &str, may_be_value: bool, hops: usize) -> Option<Found> {
        let module = self.0.get(at).filter(|_| hops < HOPS_MAX)?;
        if module.types.contains(name) || may_be_value && module.values.contains(name) {
            return Some(Found::ItemOf(at.to_vec()));
        }
        let is_child = module.children.contains(name);
        let named = module.uses.iter().find(|(introduced, _)| introduced == name);
        if let Some((_, path)) = named.filter(|_| may_be_value || !is_child) {
            return self.resolve(at, path, may_be_value, hops + 1).or(Some(Found::Foreign));
        }
        if is_child {
            return Some(Found::Module([at, &[name.to_owned()]].concat()));
        }
        let mut globs = module.uses.iter().filter(|(introduced, _)| introduced == "*");
        globs.find_map(|(_, path)| match self.resolve(at, path, false, hops + 1)? {
            Found::Module(other) => self.find(&other, name, may_be_value, hops + 1),
            _ => None,
        })
    }
}
