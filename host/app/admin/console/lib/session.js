// What a session allows. `read-only` has two causes, which differ in what the caller may see.

/** The caller has not sent the admin token. It sees no configurations, messages or audit records until it signs in.
 * @param {Session} session */
export const lacksToken = (session) => session["read-only"] && session.authentication === "admin-token";

/** The role is in `auth.read-only-roles`. It sees everything but the content of messages, and is offered no change.
 * @param {Session} session */
export const isViewer = (session) => session["read-only"] && session.authentication === "on";
