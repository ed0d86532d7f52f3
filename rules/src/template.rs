//! Go templates with the functions of Prometheus. The crate `gotmpl` parses and runs them. Its tree
//! is changed in between, which bounds their work and gives maps of labels Go's meaning.

mod comparisons;
mod context;
mod formats;
mod functions;
mod print_arguments;
mod rewrite;
mod syntax;
mod time;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use gotmpl::Value;
use gotmpl::parse::Parser;

use crate::evaluation::Environment;
use crate::sample::{Answer, Sample};
use context::Context;
pub(crate) use formats::histogram_text;
pub use functions::function_names;

const TEMPLATE_BYTES_MAX: usize = 16 << 10;
/// Longest text that a template or one of its functions may make.
const TEXT_BYTES_MAX: usize = 64 << 10;
/// Name of the template that runs. No `define` can have it.
const MAIN: &str = "\0";
const VARIABLES: &str = "{{$labels := .Labels}}{{$externalLabels := .ExternalLabels}}\
                         {{$externalURL := .ExternalURL}}{{$value := .Value}}";

/// The template of a label or an annotation.
pub struct Template {
    text: String,
    /// `None` for a text without actions.
    engine: Option<gotmpl::Template>,
    /// Why Go would reject it, although it runs.
    mistake: Option<String>,
}

impl fmt::Debug for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

impl Template {
    pub(crate) fn new(text: &str) -> Result<Template, String> {
        if text.len() > TEMPLATE_BYTES_MAX {
            return Err(format!("it has more than {TEMPLATE_BYTES_MAX} bytes"));
        }
        let engine = text.contains("{{").then(|| compile(text)).transpose()?;
        Ok(Template { text: text.to_owned(), engine, mistake: syntax::check(text).err() })
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn mistake(&self) -> Option<&str> {
        self.mistake.as_deref()
    }

    pub(crate) fn is_plain(&self) -> bool {
        self.engine.is_none()
    }

    /// Whether it may query a metric. It would hardly put the name together from pieces.
    pub(crate) fn may_read(&self, metric: &str) -> bool {
        !self.is_plain() && self.text.contains("query") && self.text.contains(metric)
    }
}

fn compile(text: &str) -> Result<gotmpl::Template, String> {
    let parsed = |text: &str| Parser::new(text, "{{", "}}")?.parse();
    let (mut main, defines) = parsed(text).map_err(|error| error.to_string())?;
    let (variables, _) = parsed(VARIABLES).expect("they are a valid template");
    main.nodes.splice(..0, variables.nodes);
    let mut engine = functions::engine();
    for mut define in defines.into_iter().filter(|define| define.name != MAIN) {
        rewrite::template(&mut define.body)?;
        engine = engine.add_parse_tree(&define.name, define.body);
    }
    rewrite::template(&mut main)?;
    Ok(engine.add_parse_tree(MAIN, main))
}

/// Expands the labels or the annotations in one evaluation of a rule, within one budget.
pub(crate) struct Expansion {
    context: Context,
    external_labels: Value,
    /// `.` for the current alert.
    dot: Value,
    /// The number of templates of each alert.
    templates: usize,
}

impl Expansion {
    pub(crate) fn new(environment: &Environment, time_ms: i64, templates: usize) -> Expansion {
        let labels = environment.external_labels.iter();
        Expansion {
            context: Context::new(environment, time_ms),
            external_labels: context::map_of(labels.map(|(n, v)| (n.as_str(), v.as_str()))),
            dot: Value::Nil,
            templates,
        }
    }

    /// Makes `sample` the one of the next templates.
    pub(crate) fn begin(&mut self, sample: &Sample) {
        let mut fields: BTreeMap<Arc<str>, Value> = context::fields_of(sample);
        fields.insert("ExternalLabels".into(), self.external_labels.clone());
        fields.insert("ExternalURL".into(), Value::String(self.context.external_url.clone()));
        self.dot = Value::Map(fields.into());
        self.context.allow_alert();
    }

    /// The text of a template, or why it failed.
    pub(crate) fn expand(&mut self, template: &Template) -> Result<String, String> {
        let Some(engine) = &template.engine else { return Ok(template.text.clone()) };
        let mut out = Bounded::default();
        let ended = self
            .context
            .enter(self.templates, || engine.execute_template_fmt(&mut out, MAIN, &self.dot));
        let mut cause = match ended {
            Ok(()) => return Ok(out.0),
            Err(gotmpl::TemplateError::Write) => too_long(),
            Err(gotmpl::TemplateError::Exec(cause)) => cause,
            Err(error) => error.to_string(),
        };
        cause.truncate(cause.floor_char_boundary(1 << 10));
        Err(cause)
    }

    /// The queries that templates have lacked since the last call.
    pub(crate) fn take_queries(&mut self) -> Vec<String> {
        self.context.take_queries()
    }

    pub(crate) fn answer(&mut self, query: String, answer: Result<Answer, String>) {
        self.context.answer(query, answer);
    }
}

/// As in Prometheus, an error becomes the text, and the alert goes on.
pub(crate) fn error_text(cause: &str) -> String {
    format!("<error expanding template: {cause}>")
}

fn too_long() -> String {
    format!("a text would have more than {TEXT_BYTES_MAX} bytes")
}

/// A text that refuses to grow beyond the limit.
#[derive(Default)]
struct Bounded(String);

impl fmt::Write for Bounded {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if self.0.len() + text.len() > TEXT_BYTES_MAX {
            return Err(fmt::Error);
        }
        self.0.push_str(text);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
