//! Checks the names in a template, and adds calls of three functions to it. One charges each pass
//! over a template or a loop. One reads fields: in Go a missing label is "", and a time has
//! methods. One prints floats as Go does.

use gotmpl::parse::{
    ActionNode, BranchNode, CommandNode, Expr, ListNode, Node, Number, PipeNode, Pos, SmolStr,
};

use super::functions::{CHARGE, FIELD, SHOW, is_function};

pub(super) fn template(body: &mut ListNode) -> Result<(), String> {
    Rewrite { variables: vec!["$".into()], words: 0 }.charged(body)
}

struct Rewrite {
    /// Those that are declared here.
    variables: Vec<SmolStr>,
    words: i64,
}

impl Rewrite {
    /// Makes a list that may run many times charge its words first.
    fn charged(&mut self, list: &mut ListNode) -> Result<(), String> {
        let before = self.words;
        self.list(list)?;
        let pos = list.pos;
        let words = Expr::Number(pos, Number::Int(self.words - before + 1));
        let pipe = pipe_of(pos, vec![Expr::Identifier(pos, CHARGE.into()), words]);
        list.nodes.insert(0, Node::Action(ActionNode { pos, pipe }));
        Ok(())
    }

    fn list(&mut self, list: &mut ListNode) -> Result<(), String> {
        let declared = self.variables.len();
        for node in &mut list.nodes {
            self.words += 1;
            match node {
                Node::List(list) => self.list(list)?,
                Node::Action(ActionNode { pos, pipe }) => {
                    self.pipe(pipe)?;
                    let show =
                        CommandNode { pos: *pos, args: vec![Expr::Identifier(*pos, SHOW.into())] };
                    pipe.commands.extend(pipe.decl.is_empty().then_some(show));
                }
                Node::If(branch) | Node::With(branch) => self.branch(branch, Rewrite::list)?,
                Node::Range(branch) => self.branch(branch, Rewrite::charged)?,
                Node::Template(call) => call.pipe.iter_mut().try_for_each(|p| self.pipe(p))?,
                Node::Text(_) | Node::Define(_) | Node::Break(_) | Node::Continue(_) => {}
            }
        }
        self.variables.truncate(declared);
        Ok(())
    }

    fn branch(
        &mut self,
        branch: &mut BranchNode,
        body: fn(&mut Rewrite, &mut ListNode) -> Result<(), String>,
    ) -> Result<(), String> {
        let declared = self.variables.len();
        self.pipe(&mut branch.pipe)?;
        body(self, &mut branch.body)?;
        branch.else_body.iter_mut().try_for_each(|list| self.list(list))?;
        self.variables.truncate(declared);
        Ok(())
    }

    fn pipe(&mut self, pipe: &mut PipeNode) -> Result<(), String> {
        pipe.commands.iter_mut().try_for_each(|command| self.command(command))?;
        if pipe.is_assign {
            return pipe.decl.iter().try_for_each(|name| self.check_variable(name, pipe.pos));
        }
        self.variables.extend(pipe.decl.iter().cloned());
        Ok(())
    }

    fn command(&mut self, command: &mut CommandNode) -> Result<(), String> {
        let mut words = Vec::new();
        for mut word in std::mem::take(&mut command.args) {
            match self.word(&mut word)? {
                // The other words are then the arguments of a method.
                Some(call) if words.is_empty() => words = call,
                Some(call) => words.push(Expr::Pipe(word.pos(), pipe_of(word.pos(), call))),
                None => words.push(word),
            }
        }
        command.args = words;
        Ok(())
    }

    /// Returns the call that replaces a word with fields.
    fn word(&mut self, word: &mut Expr) -> Result<Option<Vec<Expr>>, String> {
        self.words += 1;
        let pos = word.pos();
        let (base, fields) = match word {
            Expr::Field(_, fields) => (Expr::Dot(pos), fields),
            Expr::Variable(_, name, fields) => {
                self.check_variable(name, pos)?;
                (Expr::Variable(pos, name.clone(), Vec::new()), fields)
            }
            Expr::Chain(_, inner, fields) => {
                let call = self.word(inner)?.map(|call| Expr::Pipe(pos, pipe_of(pos, call)));
                (call.unwrap_or_else(|| Expr::clone(inner)), fields)
            }
            Expr::Identifier(_, name) if !is_function(name) => {
                return Err(format!("line {}: the function {name:?} is not defined", pos.line));
            }
            Expr::Pipe(_, pipe) => return self.pipe(pipe).map(|()| None),
            Expr::Dot(_)
            | Expr::Identifier(..)
            | Expr::String(..)
            | Expr::Number(..)
            | Expr::Bool(..)
            | Expr::Nil(_) => return Ok(None),
        };
        let path = Expr::String(pos, fields.join(".").into());
        Ok((!fields.is_empty()).then(|| vec![Expr::Identifier(pos, FIELD.into()), base, path]))
    }

    fn check_variable(&self, name: &SmolStr, pos: Pos) -> Result<(), String> {
        match self.variables.contains(name) {
            true => Ok(()),
            false => Err(format!("line {}: the variable {name} is not defined", pos.line)),
        }
    }
}

fn pipe_of(pos: Pos, args: Vec<Expr>) -> PipeNode {
    PipeNode { pos, decl: Vec::new(), commands: vec![CommandNode { pos, args }], is_assign: false }
}
