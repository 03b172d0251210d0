//! The rules for manifests in `docs/changes.md`.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use serde_json::{Value, json};
use weir_filter::{Binding, Origin};
use weir_model::Plan;

use super::{Site, TOPIC, assert_mentions, assert_refused, binding, bound, cel, with};
use crate::ErrorKind::{Conflict, Invalid, Precondition};
use crate::PlanResult;
use crate::manifest::{self, Document, Drafted, Options, Wanted};

/// The file of every table that has a size.
const ROWS: &str = "id\na\n";

fn options(json: Value) -> Options {
    serde_json::from_value(json).unwrap()
}

fn prune() -> Options {
    options(json!({ "prune": true }))
}

fn configured(class: &str, expression: &str) -> Value {
    json!({ "class": class, "config": { "expression": expression } })
}

fn table() -> Value {
    json!({ "name": "ids", "key": "id", "format": "csv", "size": ROWS.len() })
}

fn of_file(request: &Value) -> Binding {
    Binding { origin: Origin::File, ..binding(request) }
}

/// Returns the kinds of a plan's changes.
fn kinds(plan: &Plan) -> String {
    Vec::from_iter(plan.changes.iter().map(|change| change.kind.as_str())).join(" ")
}

impl Site {
    fn read(&self, options: &Options, manifest: &Value) -> PlanResult<Wanted> {
        let tables = manifest["tables"].as_array().into_iter().flatten();
        let files = Bytes::from(ROWS.repeat(tables.filter(|table| table["size"].is_number()).count()));
        let document: Document = serde_json::from_value(manifest.clone()).unwrap();
        document.read(files, u64::MAX, &self.requester, options)
    }

    pub(super) fn draft(&self, options: &Options, manifest: &Value) -> PlanResult<Drafted> {
        let wanted = self.read(options, manifest)?;
        self.runtime.block_on(async {
            let mut drafted = manifest::draft(&self.requester, options.clone(), wanted).await?;
            drafted.add_preview(&self.requester, options).await?;
            Ok(drafted)
        })
    }

    fn finish(&self, options: &Options, manifest: &Value, drafted: Drafted) -> PlanResult<Plan> {
        let _runtime = self.runtime.enter();
        let edit =
            manifest::edit(self.requester.clone(), options.clone(), self.read(options, manifest)?, drafted)?;
        Ok(super::make(self.instance(), super::Intent::Commit, edit).unwrap()?.value)
    }

    pub(super) fn apply(&self, options: &Options, manifest: &Value) -> PlanResult<Plan> {
        self.finish(options, manifest, self.draft(options, manifest)?)
    }

    fn export(&self) -> Value {
        json!(manifest::export(self.instance(), &Options::default()))
    }

    /// Returns the audited actions of requests from the requester's present address.
    fn actions(&self) -> String {
        let since = SystemTime::now() - Duration::from_secs(86_400);
        let source = self.requester.address.to_string();
        let records = self.instance().audit.list(since, 100, |record| record.source == source).unwrap();
        Vec::from_iter(records.into_iter().map(|record| record.action)).join(" ")
    }
}

#[test]
fn apply_makes_and_records_what_the_diff_lists() {
    let state = |classes: &[(&str, &str)], filters: Value| {
        let extensions = Vec::from_iter(classes.iter().map(|(class, text)| configured(class, text)));
        json!({ "extensions": extensions, "bindings": [{ "topic": TOPIC, "filters": filters }] })
    };
    let both = |cel, tag, order| state(&[("weir.Cel", cel), ("weir.Tag", tag)], order);
    let (order, reversed) = (json!(["weir.Cel", "weir.Tag"]), json!(["weir.Tag", "weir.Cel"]));
    let with_table = json!({ "tables": [table()], "bindings": [bound(cel("key in table('ids')"))] });
    let mut site = Site::new();
    for (port, (manifest, changes, actions)) in (2..).zip([
        (state(&[("weir.Cel", "true")], json!(["weir.Cel"])), "config binding", "config.set binding.set"),
        (state(&[("weir.Cel", "false")], json!([cel("true")])), "config binding", "config.set binding.set"),
        (state(&[], json!([cel("true")])), "config", "config.remove"),
        (both("true", "a", order.clone()), "config config binding", "config.set config.set binding.set"),
        (both("false", "b", order.clone()), "config config", "config.set config.set"),
        (both("false", "b", order), "", ""),
        (both("false", "a", reversed), "config binding", "config.set binding.set"),
        (json!({}), "config config binding", "config.remove config.remove binding.remove"),
        (with_table, "table binding", "table.put binding.set"),
        (json!({}), "table binding", "table.remove binding.remove"),
        (json!({ "lister": { "class": "weir.PropertyEquality" } }), "lister", "lister.use"),
    ]) {
        site.requester.address.set_port(port);
        let before = site.export();
        let wanted = site.read(&prune(), &manifest).unwrap();
        let for_read_only_role = manifest::diff_structure(site.instance(), &prune(), wanted).unwrap();
        let drafted = site.draft(&prune(), &manifest).unwrap();
        assert_eq!(site.export(), before, "{manifest}");

        let plan = site.finish(&prune(), &manifest, drafted).unwrap();
        assert_eq!([kinds(&plan), site.actions()], [changes, actions], "{manifest}");
        assert_eq!(for_read_only_role.changes, plan.changes, "{manifest}");
        for same in [manifest, site.export()] {
            assert_eq!(site.draft(&prune(), &same).unwrap().plan.changes, [], "{same}");
        }
    }
}

#[test]
fn without_prune_what_the_manifest_lacks_stays_and_is_named() {
    let site = Site::new();
    let everything = json!({
        "extensions": [configured("weir.Tag", "a")],
        "tables": [table()],
        "bindings": [bound(cel("true"))],
        "lister": { "class": "weir.PropertyEquality" },
    });
    site.apply(&Options::default(), &everything).unwrap();
    let before = site.export();
    let plan = site.apply(&Options::default(), &json!({})).unwrap();
    assert_eq!(site.export(), before);
    assert_eq!((plan.changes.len(), plan.kept.len()), (0, 4));
    for kept in ["configuration of weir.Tag", "table ids", TOPIC, "lister"] {
        assert_mentions(&plan.kept, Some(kept));
    }
    site.apply(&prune(), &json!({})).unwrap();
    assert_eq!(site.export(), json!({ "extensions": [], "bindings": [], "lister": null }));
}

#[test]
fn invalid_item_is_named_and_nothing_changes() {
    let other = |filter| with(bound(filter), "topic", "acme/shop/other");
    let fixed = with(bound(json!("weir.Tag")), "topic", "acme/shop/fixed");
    let site = Site::with_bindings(&[of_file(&fixed)]);
    let valid = json!({
        "extensions": [configured("weir.Tag", "a")],
        "tables": [table()],
        "bindings": [bound(cel("true"))],
    });
    let before = site.export();
    for (list, item, fragment) in [
        ("bindings", other(cel("key >")), "weir.Cel"),
        ("bindings", other(json!("weir.cel")), "did you mean weir.Cel?"),
        ("bindings", other(cel("key in table('none')")), "none"),
        ("bindings", with(bound(cel("false")), "topic", "acme/shop/orders"), "twice"),
        ("bindings", fixed.clone(), "configuration file"),
        ("bindings", json!({ "pattern": "(", "filters": [cel("true")] }), "invalid pattern"),
        ("bindings", json!({ "filters": [cel("true")] }), "topic, pattern or group"),
        ("bindings", with(other(cel("true")), "on-failure", "drop"), "`drop`"),
        ("bindings", with(other(cel("true")), "subscripton", "s"), "`subscription`"),
        ("extensions", json!({ "class": "demo.B" }), "no artifact"),
        ("extensions", json!({ "class": "demo.B", "sha256": "00" }), "no artifact"),
        ("extensions", json!({ "class": "demo.B", "sha256": "00", "size": 99 }), "body ends"),
        ("extensions", configured("weir.Tag", "b"), "twice"),
        ("extensions", configured("weir.Cel", "key >"), "weir.Cel"),
        ("tables", json!({ "name": "other" }), "does not exist"),
        ("tables", table(), "twice"),
        ("tables", with(with(table(), "name", "other"), "key", "sku"), "sku"),
    ] {
        let mut manifest = valid.clone();
        manifest[list].as_array_mut().unwrap().push(item);
        let result = site.apply(&prune(), &manifest);
        assert_refused(result.clone(), Invalid, fragment);
        assert_refused(result, Invalid, &format!("{list}[1]: "));
    }
    let filter_as_lister = with(valid.clone(), "lister", json!({ "class": "weir.Tag" }));
    assert_refused(site.apply(&prune(), &filter_as_lister), Invalid, "lister: ");
    assert_eq!((site.export(), site.actions()), (before, String::new()));
    site.apply(&prune(), &valid).unwrap();
}

#[test]
fn prune_never_removes_what_a_binding_needs() {
    for (mut manifest, filter, fragment) in [
        (
            json!({ "extensions": [configured("weir.Tag", "a")] }),
            json!("weir.Tag"),
            "configuration of weir.Tag",
        ),
        (json!({ "tables": [table()] }), cel("key in table('ids')"), "table ids"),
    ] {
        let site = Site::new();
        manifest["bindings"] = json!([bound(filter)]);
        site.apply(&prune(), &manifest).unwrap();
        let before = site.export();
        assert_refused(site.apply(&prune(), &json!({ "bindings": manifest["bindings"] })), Invalid, fragment);
        assert_eq!(site.export(), before);
    }
}

#[test]
fn binding_that_the_file_overrides_is_exported_and_pruned() {
    let (fixed, stored) = (of_file(&bound(cel("true"))), binding(&bound(cel("false"))));
    let site = Site::with_bindings(&[fixed.clone(), stored.clone()]);
    assert_eq!(site.export()["bindings"], json!([stored]));
    assert!(manifest::overridden_warning(site.instance(), &prune()).unwrap().contains(TOPIC));
    let left_out = manifest::export(site.instance(), &options(json!({ "all": true }))).left_out;
    assert_mentions(&left_out, Some("bindings of the configuration file"));
    assert_eq!(site.apply(&prune(), &site.export()).unwrap().changes, []);

    assert_eq!(site.apply(&prune(), &json!({})).unwrap().changes[0].before, json!(stored));
    assert_eq!(site.instance().bindings.hidden(), []);
    assert_eq!(site.instance().bindings.list(), [fixed]);
}

#[test]
fn manifest_of_a_tenant_covers_only_that_tenant() {
    let mut site = Site::new();
    let foreign = with(bound(cel("true")), "topic", "public/default/t");
    let others = json!({ "extensions": [configured("weir.Tag", "a")], "bindings": [foreign] });
    site.apply(&prune(), &others).unwrap();
    let before = site.export();
    site.act_as_tenant();
    let own = options(json!({ "tenant": "acme", "prune": true }));
    for manifest in [
        json!({ "extensions": [configured("weir.Tag", "b")] }),
        json!({ "tables": [table()] }),
        json!({ "bindings": [foreign] }),
        json!({ "bindings": [{ "pattern": "acme/.*|public/.*", "filters": [cel("true")] }] }),
        json!({ "bindings": [with(bound(cel("true")), "required", "pii")] }),
        json!({ "lister": { "class": "weir.PropertyEquality" } }),
    ] {
        assert_refused(site.apply(&own, &manifest), Invalid, "tenant acme");
    }
    site.apply(&own, &json!({ "bindings": [bound(cel("true"))] })).unwrap();
    let exported = manifest::export(site.instance(), &own);
    assert_eq!((exported.extensions.len(), exported.bindings.len()), (0, 1));
    site.apply(&own, &json!({})).unwrap();
    assert_eq!(site.export(), before);
}

#[test]
fn overtaken_apply_takes_effect_afterwards_unless_it_is_strict() {
    let manifest = json!({ "bindings": [bound(cel("true"))] });
    let rival = with(bound(cel("true")), "subscription", "rival");
    for is_strict in [false, true] {
        let site = Site::new();
        site.cluster.topic(TOPIC).publish("k", "eu", &json!({}));
        let options = options(json!({ "prune": true, "preview": true, "strict": is_strict }));
        let drafted = site.draft(&options, &manifest).unwrap();
        site.bind(&rival);
        let result = site.finish(&options, &manifest, drafted);
        let active = site.instance().bindings.list();
        if is_strict {
            assert_refused(result, Conflict, "since the preview");
            assert_eq!(active, [binding(&rival)]);
        } else {
            assert_mentions(&result.unwrap().preview.unwrap().unexamined, Some("after this preview"));
            assert_eq!(active, [binding(&manifest["bindings"][0])]);
        }
    }
}

#[test]
fn warning_prevents_only_a_strict_apply() {
    let site = Site::new();
    site.cluster.topic(TOPIC).publish("k", "eu", &json!({}));
    let manifest = json!({ "bindings": [bound(cel("false"))] });
    assert_refused(site.apply(&options(json!({ "strict": true })), &manifest), Precondition, "rejects all");
    assert_eq!(site.instance().bindings.list(), []);
    let plan = site.apply(&options(json!({ "preview": true })), &manifest).unwrap();
    assert_mentions(&plan.preview.unwrap().warnings, Some("rejects all"));
    assert_eq!(site.instance().bindings.list().len(), 1);
}

#[test]
fn expression_that_misleads_is_refused_unless_it_is_stored() {
    let manifest = |binding: &Value| json!({ "bindings": [binding] });
    let site = Site::new();
    for (expression, reason) in [
        ("int(timestamp(5)) == 5000", "seconds in standard CEL"),
        ("payload.at < '2025-06-01T00:00:00Z'", "write timestamp("),
    ] {
        let misleading = bound(cel(expression));
        assert_refused(site.apply(&Options::default(), &manifest(&misleading)), Invalid, reason);
        let of_class = json!({ "extensions": [configured("weir.Cel", expression)] });
        assert_refused(site.apply(&Options::default(), &of_class), Invalid, reason);
        let stored = Site::with_bindings(&[binding(&misleading)]);
        stored.apply(&Options::default(), &manifest(&with(misleading, "on-failure", "pause"))).unwrap();
    }
    for advised in ["timestamp(5) * 1 == 5000", "(timestamp(5) - timestamp(0)).getSeconds() == 5"] {
        site.apply(&Options::default(), &manifest(&bound(cel(advised)))).unwrap();
    }
}
