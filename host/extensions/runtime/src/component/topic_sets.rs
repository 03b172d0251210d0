//! Host functions for the topic sets of a lister: the interface `weir:extension/topics`.

use wasmtime::component::{LinkerInstance, Resource, ResourceType};
use weir_types::TopicSet;

use super::instance_state::{Context, GuestSet, InstanceState};
use crate::artifact::calls;

pub(super) fn define(instance: &mut LinkerInstance<'_, InstanceState>) -> wasmtime::Result<()> {
    instance.resource("set", ResourceType::host::<GuestSet>(), |mut context, rep| {
        context.data_mut().drop_set(Resource::<GuestSet>::new_own(rep))?;
        Ok(())
    })?;
    type Operation = fn(&TopicSet, &TopicSet) -> TopicSet;
    let operations: [(&str, Operation); 3] = [
        ("[method]set.intersect", TopicSet::intersect),
        ("[method]set.unite", TopicSet::unite),
        ("[method]set.without", TopicSet::without),
    ];
    for (name, operation) in operations {
        instance.func_wrap(
            name,
            move |mut context: Context<'_>, (one, other): (Resource<GuestSet>, Resource<GuestSet>)| {
                let state = context.data_mut();
                state.time_budget.check()?;
                let result = operation(state.set(&one)?, state.set(&other)?);
                Ok((Ok::<_, String>(state.push(result)?),))
            },
        )?;
    }
    instance.func_wrap("all", |mut context: Context<'_>, (): ()| {
        let state = context.data_mut();
        let all = state.topics()?.all();
        Ok((state.push(all)?,))
    })?;
    instance.func_wrap("with-property", |mut context: Context<'_>, (key, value): (String, String)| {
        let state = context.data_mut();
        let found = state.topics()?.with_property(&key, &value);
        Ok((state.push(found)?,))
    })?;
    instance.func_wrap("matching", |mut context: Context<'_>, (pattern,): (String,)| {
        let state = context.data_mut();
        let found = state.topics()?.matching(&pattern);
        Ok((state.push_result(found)?,))
    })?;
    instance.func_wrap("named", |mut context: Context<'_>, (names,): (Vec<u8>,)| {
        let state = context.data_mut();
        state.time_budget.charge(names.len())?;
        let found = match std::str::from_utf8(&names) {
            Ok(names) => calls::named(&*state.topics()?, names),
            Err(error) => Err(format!("the names are not UTF-8: {error}")),
        };
        Ok((state.push_result(found)?,))
    })?;
    instance.func_wrap(
        "in-table",
        |mut context: Context<'_>, arguments: (String, String, String, String)| {
            let (state, (table, column, value, topic_column)) = (context.data_mut(), &arguments);
            let topics = state.topics()?;
            let Some(namespace) = &state.sets.namespace else { wasmtime::bail!("there is no listing call") };
            // The first search of a version sorts the column, which is not the lister's work.
            state.time_budget.excluding(|| weir_table::scope::prepare_search(table, column));
            let found = calls::in_table(&*topics, namespace, [table, column, value, topic_column]);
            Ok((state.push_result(found)?,))
        },
    )?;
    instance.func_wrap(
        "names",
        |mut context: Context<'_>, (of, start, limit): (Resource<GuestSet>, u32, u32)| {
            let state = context.data_mut();
            Ok((calls::names(&*state.topics()?, state.set(&of)?, start, limit),))
        },
    )
}
