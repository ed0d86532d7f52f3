//! The messages above a data point, as views of the body. Fields may come in any order, so each
//! view first reads the single fields, and its lists are walked afterwards.
//!
//! Field numbers are those of `opentelemetry/proto/metrics/v1/metrics.proto`.

use proto::wire::{Field, signed, take_field};

use crate::defect::Defect;

/// Calls `visit` with each field of a message. It returns `None` for a field of the wrong type.
#[inline]
pub(crate) fn each_field<'a>(
    mut message: &'a [u8],
    name: &'static str,
    mut visit: impl FnMut(u64, Field<'a>) -> Option<()>,
) -> Result<(), Defect> {
    while !message.is_empty() {
        let visited = take_field(&mut message).and_then(|(number, field)| visit(number, field));
        if visited.is_none() {
            return Err(Defect::Broken(name));
        }
    }
    Ok(())
}

pub(crate) fn repeated<'a>(
    mut message: &'a [u8],
    name: &'static str,
    wanted: u64,
) -> impl Iterator<Item = Result<&'a [u8], Defect>> {
    std::iter::from_fn(move || {
        while !message.is_empty() {
            match take_field(&mut message) {
                Some((number, _)) if number != wanted => {}
                Some((_, Field::Bytes(item))) => return Some(Ok(item)),
                Some(_) | None => {
                    message = &[];
                    return Some(Err(Defect::Broken(name)));
                }
            }
        }
        None
    })
}

#[inline]
pub(crate) fn bytes(field: Field<'_>) -> Option<&[u8]> {
    if let Field::Bytes(bytes) = field { Some(bytes) } else { None }
}

#[inline]
pub(crate) fn varint(field: Field<'_>) -> Option<u64> {
    if let Field::Varint(number) = field { Some(number) } else { None }
}

#[inline]
pub(crate) fn fixed64(field: Field<'_>) -> Option<u64> {
    if let Field::Fixed64(bits) = field { Some(bits) } else { None }
}

#[inline]
pub(crate) fn double(field: Field<'_>) -> Option<f64> {
    fixed64(field).map(f64::from_bits)
}

pub(crate) fn sint32(field: Field<'_>) -> Option<i32> {
    Some(signed(u64::from(varint(field)? as u32)) as i32)
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Attribute<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
}

impl<'a> Attribute<'a> {
    #[inline]
    pub(crate) fn read(message: &'a [u8]) -> Result<Attribute<'a>, Defect> {
        // What every SDK sends for a short attribute.
        if let [0x0a, key_bytes @ ..0x80, rest @ ..] = message
            && let Some((key, rest)) = rest.split_at_checked(usize::from(*key_bytes))
            && let [0x12, value_bytes @ ..0x80, value @ ..] = rest
            && value.len() == usize::from(*value_bytes)
        {
            return Ok(Attribute { key, value });
        }
        let mut attribute = Attribute::default();
        each_field(message, "KeyValue", |number, field| {
            match number {
                1 => attribute.key = bytes(field)?,
                2 => attribute.value = bytes(field)?,
                _ => {}
            }
            Some(())
        })?;
        Ok(attribute)
    }
}

pub(crate) fn attributes<'a>(
    message: &'a [u8],
    name: &'static str,
    field: u64,
) -> impl Iterator<Item = Result<Attribute<'a>, Defect>> {
    repeated(message, name, field).map(|item| Attribute::read(item?))
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Resource<'a>(&'a [u8]);

impl<'a> Resource<'a> {
    pub(crate) fn of(resource_metrics: &'a [u8]) -> Result<Resource<'a>, Defect> {
        let last = repeated(resource_metrics, "ResourceMetrics", 1).last();
        Ok(Resource(last.transpose()?.unwrap_or_default()))
    }

    pub(crate) fn attributes(self) -> impl Iterator<Item = Result<Attribute<'a>, Defect>> {
        attributes(self.0, "Resource", 1)
    }
}

/// The `InstrumentationScope` of a `ScopeMetrics`, with its schema.
#[derive(Clone, Copy, Default)]
pub(crate) struct Scope<'a> {
    pub name: &'a [u8],
    pub version: &'a [u8],
    pub schema_url: &'a [u8],
    message: &'a [u8],
}

impl<'a> Scope<'a> {
    pub(crate) fn of(scope_metrics: &'a [u8]) -> Result<Scope<'a>, Defect> {
        let mut scope = Scope::default();
        each_field(scope_metrics, "ScopeMetrics", |number, field| {
            match number {
                1 => scope.message = bytes(field)?,
                3 => scope.schema_url = bytes(field)?,
                _ => {}
            }
            Some(())
        })?;
        each_field(scope.message, "InstrumentationScope", |number, field| {
            match number {
                1 => scope.name = bytes(field)?,
                2 => scope.version = bytes(field)?,
                _ => {}
            }
            Some(())
        })?;
        Ok(scope)
    }

    pub(crate) fn attributes(self) -> impl Iterator<Item = Result<Attribute<'a>, Defect>> {
        attributes(self.message, "InstrumentationScope", 3)
    }
}

/// The type of a metric's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Kind {
    #[default]
    Gauge,
    Sum,
    Histogram,
    ExponentialHistogram,
    Summary,
}

/// A `Metric`. Without data it is a gauge without points.
#[derive(Clone, Copy, Default)]
pub(crate) struct Metric<'a> {
    pub name: &'a [u8],
    pub description: &'a [u8],
    pub unit: &'a [u8],
    pub kind: Kind,
    pub is_monotonic: bool,
    /// `None` for the kinds that have none.
    temporality: Option<u64>,
    data: &'a [u8],
}

impl<'a> Metric<'a> {
    pub(crate) fn read(message: &'a [u8]) -> Result<Metric<'a>, Defect> {
        let mut metric = Metric::default();
        each_field(message, "Metric", |number, field| {
            match number {
                1 => metric.name = bytes(field)?,
                2 => metric.description = bytes(field)?,
                3 => metric.unit = bytes(field)?,
                5 => metric.set_data(Kind::Gauge, bytes(field)?),
                7 => metric.set_data(Kind::Sum, bytes(field)?),
                9 => metric.set_data(Kind::Histogram, bytes(field)?),
                10 => metric.set_data(Kind::ExponentialHistogram, bytes(field)?),
                11 => metric.set_data(Kind::Summary, bytes(field)?),
                _ => {}
            }
            Some(())
        })?;
        if matches!(metric.kind, Kind::Gauge | Kind::Summary) {
            return Ok(metric);
        }
        metric.temporality = Some(0);
        each_field(metric.data, "Sum or Histogram", |number, field| {
            match number {
                2 => metric.temporality = Some(varint(field)?),
                3 if metric.kind == Kind::Sum => metric.is_monotonic = varint(field)? != 0,
                _ => {}
            }
            Some(())
        })?;
        Ok(metric)
    }

    fn set_data(&mut self, kind: Kind, data: &'a [u8]) {
        self.kind = kind;
        self.data = data;
    }

    pub(crate) fn points(self) -> impl Iterator<Item = Result<&'a [u8], Defect>> {
        repeated(self.data, "with data points", 1)
    }

    /// Whether its points are deltas. Fails for a temporality that cannot be stored.
    pub(crate) fn is_delta(&self) -> Result<bool, Defect> {
        match self.temporality {
            None | Some(2) => Ok(false),
            Some(1) => Ok(true),
            Some(other) => Err(Defect::Temporality(other)),
        }
    }
}
