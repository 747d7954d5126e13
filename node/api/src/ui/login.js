// Who uses the page: the user of a link of `longshore ui`, of an access token or of a certificate.
// On plain http, anybody may read without a login.

import { forgetAnswers, send } from "./api.js";
import { $, h, redraw, withCommands } from "./dom.js";
import { capital } from "./words.js";

const isSecure = location.protocol === "https:";

/** `user`: `null` without a login. `why`: the reason for the form, while that is shown. */
export const login = { isKnown: false, user: null, why: null };

function useSecret(secret) {
  if (secret) sessionStorage.setItem("token", secret);
  else sessionStorage.removeItem("token");
  Object.assign(login, { isKnown: false, user: null, why: null });
  forgetAnswers(0);
}

export function askForLogin(error) {
  const why = sessionStorage.getItem("token") ? error.message : "";
  useSecret(null);
  login.why = why;
}

/** Spends the secret of a link, if the address has one. Then asks who the user is. */
export async function identify() {
  const secret = location.hash.match(/^#login=([\w-]*)/)?.[1];
  if (secret !== undefined) {
    history.replaceState(null, "", "#/");
    try {
      useSecret((await send("dashboard/session", {}, { secret: secret || "LSL1-" })).secret);
    } catch (error) {
      login.why = error.message;
    }
  }
  if (login.isKnown || login.why !== null) return;
  if (isSecure || sessionStorage.getItem("token")) login.user = (await send("dashboard/session")).name;
  login.isKnown = true;
}

export async function logOut() {
  const isOfLink = sessionStorage.getItem("token")?.startsWith("LSS1-");
  // A node that does not answer has lost its sessions, or ends them by itself.
  if (isOfLink) await send("dashboard/session", undefined, { method: "DELETE" }).catch(() => {});
  useSecret(null);
  location.reload();
}

/** `then` is called when the form is done. */
export function loginForm(then) {
  const onsubmit = (event) => {
    event.preventDefault();
    useSecret($("#token").value.replace(/[^!-~]|["'`]/g, ""));
    $("#token").value = "";
    then();
  };
  const goOn = () => {
    login.why = null;
    redraw();
    then();
  };
  const hasLogin = Boolean(sessionStorage.getItem("token"));
  return h("section.card", { id: "login", key: "login" },
    h("img", { src: "icon.svg", alt: "", width: 44, height: 44 }),
    h("h1", "Log in to Longshore"),
    h("p.notice.bad", { role: "alert", hidden: !login.why }, withCommands(capital(login.why))),
    h("p.soft", "Run this command, and open the link that it prints:"),
    h("code.command", "longshore ui"),
    isSecure && h("form", { onsubmit },
      h("label.soft", { for: "token" }, "Access token"),
      h("input", { id: "token", type: "password", autocomplete: "current-password", required: "", placeholder: "LSA1-…" }),
      h("button.primary", "Log in"),
    ),
    (hasLogin || !isSecure) && h("button", { onclick: goOn }, hasLogin ? "Keep my present login" : "Only look, without a login"),
  );
}
