"""`notify test` with each kind of receiver, and each way to it."""

import ssl

from chat_services import CHAT, SERVICES, TOKEN, Chat, Discord, Telegram
from mail_server import PASSWORD, READERS, SENDER, USER, MailServer

from checks import same, says
from http_stand_in import Reply
from tinyproxy import Tinyproxy

TEST = "This is a test."
WRONG = "not-the-password"


def set_up(fleet):
    fleet.proxy = Tinyproxy(fleet, fleet.outside)


def has_one_test(receiver):
    same([text.splitlines()[0] for text in receiver.shown], [TEST])


def check_mail_arrives_with_starttls_and_with_implicit_tls(fleet):
    for is_implicit in (False, True):
        server = MailServer(fleet.outside, fleet.tls(), is_implicit)
        fleet.try_out(server.url())
        has_one_test(server)
        same((server.logins, server.envelopes), ([(USER, PASSWORD)], [(SENDER, READERS)]))
        [mail] = server.offered
        same((mail["Subject"], mail["From"], mail["To"]), (f"[Longshore] {TEST}", SENDER, ", ".join(READERS)))
        # Gmail refuses a mail without them.
        assert mail["Date"] and mail["Message-ID"], mail


def check_mail_server_that_offers_only_auth_login(fleet):
    """As Microsoft 365 does."""
    server = MailServer(fleet.outside, fleet.tls(), auth_exclude_mechanism=["PLAIN"])
    fleet.try_out(server.url())
    has_one_test(server)


def check_mail_goes_without_tls_only_if_the_url_says_so(fleet):
    server = MailServer(fleet.outside)
    says(fleet.try_out(server.url(), code=1), "STARTTLS")
    same((server.logins, server.offered), ([], []))
    fleet.try_out(server.url(password="") + "&tls=none")
    has_one_test(server)


def check_mail_url_that_does_not_fit_its_server_gets_a_hint(fleet):
    plain = MailServer(fleet.outside)
    says(fleet.try_out(plain.url(), code=1), "use smtps://, or add `&tls=none`")
    says(fleet.try_out(plain.url().replace("smtp://", "smtps://"), code=1), "use smtp://")
    open_relay = MailServer(fleet.outside, fleet.tls(), auth_exclude_mechanism=["PLAIN", "LOGIN"])
    says(fleet.try_out(open_relay.url(), code=1), "leave it out of the URL")


def check_wrong_or_missing_mail_login_is_named(fleet):
    server = MailServer(fleet.outside, fleet.tls())
    says(said := fleet.try_out(server.url(WRONG), code=1), "535", "credentials invalid")
    fleet.keeps_secret(WRONG, said)
    says(fleet.try_out(server.url(password=""), code=1), "530", "Authentication required")


def check_bad_mail_url_is_refused_without_its_password(fleet):
    url = MailServer(fleet.outside).url(WRONG)
    faults = {url.partition("&")[0]: "`to`", f"{url}%0D%0ABcc:x@example.test": "not an address", f"{url}&ssl=1": "takes `from`"}
    for bad, reason in faults.items():
        says(said := fleet.add("bad", bad, code=2), reason)
        fleet.keeps_secret(WRONG, said)


def check_unknown_certificate_gets_no_message_and_no_login(fleet):
    chat = Chat(fleet.outside, fleet.tls("unknown"))
    mail = MailServer(fleet.outside, fleet.tls("unknown"))
    for url in (chat.url, mail.url()):
        says(fleet.try_out(url, code=1), "certificate")
    same((chat.requests, mail.logins), ([], []))


def check_webhook_with_only_tls_1_2(fleet):
    chat = Chat(fleet.outside, fleet.tls(newest=ssl.TLSVersion.TLSv1_2))
    fleet.try_out(chat.url)
    has_one_test(chat)


def check_mail_server_with_only_tls_1_2(fleet):
    server = MailServer(fleet.outside, fleet.tls(newest=ssl.TLSVersion.TLSv1_2))
    fleet.try_out(server.url())
    has_one_test(server)


def check_each_chat_service_shows_the_test(fleet):
    for service in SERVICES:
        chat = service(fleet.outside, fleet.tls())
        fleet.try_out(chat.url, f"--format {chat.format}")
        has_one_test(chat)


def check_refusal_is_quoted_without_the_token(fleet):
    discord = Discord(fleet.outside, fleet.tls())
    says(fleet.try_out(discord.url, "--format json", 1), "400", "Cannot send an empty message")
    says(said := fleet.try_out(f"{discord.url}/typo", "--format discord", 1), "404", "Cannot POST")
    fleet.keeps_secret(TOKEN, said)

    telegram = Telegram(fleet.outside, fleet.tls())
    says(fleet.try_out(telegram.url.replace(CHAT, "42"), "--format telegram", 1), "400", "chat not found")
    says(fleet.add("bad", telegram.url.partition("?")[0], "--format telegram", 2), "chat_id=CHAT")


def check_huge_refusal_is_cut_and_has_no_control_characters(fleet):
    chat = Chat(fleet.outside, fleet.tls())
    chat.planned.append(Reply(400, b"too\x1b[2J\nodd \xff" + b"x" * (32 << 20)))
    says(said := fleet.try_out(chat.url, code=1), "400", "odd")
    assert len(said) < 500 and "\x1b" not in said, repr(said[:600])


def check_proxy_carries_https_and_http(fleet):
    chats = [Chat(fleet.outside, fleet.tls()), Chat(fleet.outside)]
    with fleet.proxy.named_by(HTTPS_PROXY=fleet.proxy.url(), HTTP_PROXY=fleet.proxy.url()):
        for chat in chats:
            fleet.try_out(chat.url)
            has_one_test(chat)
            same([(it.peer, it.headers["Proxy-Authorization"]) for it in chat.requests], [(fleet.outside, None)])


def check_no_proxy_exempts_only_what_it_lists(fleet):
    subnet = fleet.outside.rpartition(".")[0] + ".0/24"
    [host] = fleet.addresses
    for listed, peer in {f"example.test, {fleet.outside}": host, subnet: host, "example.test": fleet.outside}.items():
        chat = Chat(fleet.outside, fleet.tls())
        with fleet.proxy.named_by(HTTPS_PROXY=fleet.proxy.url(), NO_PROXY=listed):
            fleet.try_out(chat.url)
        same((listed, [it.peer for it in chat.requests]), (listed, [peer]))


def check_proxy_that_refuses_the_login_is_named_and_not_avoided(fleet):
    chat = Chat(fleet.outside, fleet.tls())
    with fleet.proxy.named_by(HTTPS_PROXY=fleet.proxy.url(WRONG)):
        says(said := fleet.try_out(chat.url, code=1), "the proxy", fleet.proxy.address)
    fleet.keeps_secret(WRONG, said)
    same(chat.requests, [])
