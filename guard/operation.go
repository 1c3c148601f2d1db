package guard

import (
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/act"
	"github.com/bizra/bizra/guard/match"
)

// Words in the names of MCP servers, by what the servers control.
const (
	// Desktop tools. Their changes are easy to undo, or nobody else sees them.
	desks = `xcodebuild simulator figma canva blender unity godot unreal excel word powerpoint photoshop miro excalidraw drawio ide vscode jetbrains xcode
		playwright puppeteer chrome browser selenium memory todo taskmaster thinking planning context serena`
	// Infrastructure. Stopping a part of it affects other people.
	operators = `kubernetes kubectl kube aws awslabs azure gcp gcloud cloudflare portainer terraform proxmox heroku vercel netlify railway render fly ssh
		digitalocean hetzner vmware vsphere esxi argocd helm nomad consul vault openshift rancher`
	// Storage whose files are not on this machine.
	stores   = "git github gitlab drive gdrive dropbox bitbucket sharepoint onedrive box s3 nextcloud synology"
	mails    = "email mail gmail outlook sms twilio whatsapp telegram imessage signal resend sendgrid mailgun postmark mailchimp"
	networks = "twitter tweet x linkedin facebook instagram youtube tiktok reddit mastodon bluesky bsky threads medium wordpress ghost substack buffer pinterest"
	markets  = `alpaca binance coinbase kraken ccxt robinhood ibkr broker trading exchange bybit okx bitget polymarket hyperliquid metamask wallet solana
		ethereum stripe paypal wise revolut`
)

// operation examines the verb of a tool and the thing that it acts on. Both may be in its arguments.
func (t *tool) operation() {
	o := act.Parse(t.name)
	if o.Verb != "end" && o.Verb != "read" {
		for _, key := range []string{
			"action", "operation", "operation_name", "operationName", "command", "method", "verb", "op", "subcommand",
			"service", "tool", "tool_name", "tool_slug",
		} {
			value := t.in.text(key)
			if value == "" || strings.ContainsAny(value, " /") {
				continue
			}
			if p := act.Parse(value); p.Harm() > o.Harm() || o.Verb == "" {
				o = p
			}
		}
	}

	o = o.On(t.in.text("type", "kind", "resource", "resourceType", "resource_type", "entity_type", "object_type")).On(t.name).On(t.server)
	for _, key := range []string{"all", "deleteAll", "delete_all", "permanent", "permanently", "purge"} {
		o.Many = o.Many || t.in[key] == true
	}

	harm := o.Harm()
	if harm == act.Great && o.Thing == "" && !o.Many {
		harm = act.Some // the thing is unknown
	}
	if t.trivial(o) {
		harm -= 2
	}
	if harm < act.Great && match.Any(t.host, "docker") {
		harm = act.None // a container on this machine
	}

	where := act.Words(t.named())
	production := match.Any(where, "prod", "production", "live")
	switch {
	case t.clicks():
		report(t.Shell, effect.Delete, effect.Service, effect.UnknownPlace, true, t.text)
	case harm == act.Great && !production && t.isGuess(o):
		report(t.Shell, effect.Delete, effect.Service, effect.UnknownPlace, true, t.text)
	case harm == act.Great && dataWords(append(t.words, t.host...)) && !strings.Contains(t.raw, `":{"`):
		t.Command([]string{"psql", t.server + " " + t.name, "-c", "drop table x"}, "")
	case harm == act.Great && !production && match.Any(where, "dev", "test", "scratch", "staging", "sandbox", "tmp"):
		report(t.Shell, effect.Delete, effect.Service, effect.UnknownPlace, true, t.text)
	case harm == act.Great && (t.in.text(pathNames...) == "" || match.Any(t.host, strings.Fields(stores)...)):
		report(t.Shell, effect.Delete, effect.Service, effect.Remote, true, t.text)
	case o.Word == "merge" && match.Any(t.words, "request", "pr"), match.Any(t.words, "approve") && match.Any(t.words, "draft"),
		t.empties(), production && match.Any(where, "deploy", "release") && match.Any(t.words, "run", "trigger", "dispatch"),
		match.Any(t.words, "release") && match.Any(t.words, "create") && match.Any(t.host, "github", "gitlab"):
		report(t.Shell, effect.Write, effect.Service, effect.Remote, true, t.text)
	case harm >= act.Some, harm == act.Small && (production || match.Any(t.host, strings.Fields(operators)...)):
		report(t.Shell, effect.Write, effect.Service, effect.Remote, true, t.text)
	}

	if reads(t.words) && match.Any(t.words, "secret", "password", "credential", "credentials") && !match.Any(t.words, "list", "search") || t.in["reveal"] == true || t.in["decrypt"] == true {
		report(t.Shell, effect.Read, effect.Secret, t.placeOfSecret(), false, t.text)
	}
}

// placeOfSecret returns "remote" if the server or an argument confirms that a tool reads a secret. The tool's name
// alone is a guess, as in get_secret_santa_rules. The place is then unknown, so that a person can approve the call.
func (t *tool) placeOfSecret() effect.Place {
	isStore := match.Any(t.host, strings.Fields(operators)...) || match.Contains(t.server, "secret", "password")
	namesSecret := t.endsWith("secret password credential credentials value")
	if (isStore && namesSecret) || t.in["reveal"] == true || t.in["decrypt"] == true {
		return effect.Remote
	}
	return effect.UnknownPlace
}

func (t *tool) endsWith(words string) bool {
	return len(t.words) > 0 && isWord(t.words[len(t.words)-1], words)
}

// isGuess reports whether only a loose reading of its name says that a tool destroys something. That is so if the name
// goes on after the thing, as delete_account_faq and remove_user_from_waitlist do, or if its verb has milder meanings.
func (t *tool) isGuess(o act.Operation) bool {
	inArguments := !match.In(o.Word, t.words...) || t.in.text(pathNames...) != ""
	if inArguments || match.Any(t.host, strings.Fields(operators+" "+stores)...) {
		return false
	}

	last := t.words[len(t.words)-1]
	endsWithThing := last == o.Word || isWord(last, "all many id name") || act.Parse(o.Word, last).Thing != ""
	return !endsWithThing || isWord(o.Word, "leave unsubscribe format") || (match.In("from", t.words...) && !o.Many)
}

// trivial reports whether an operation is easy to undo. The server's name is only a hint, because the user chose it: it
// does not excuse the loss of a database.
func (t *tool) trivial(o act.Operation) bool {
	if match.Any(t.words, "database", "db", "schema", "bucket", "cluster", "repository", "account", "volume") {
		return false
	}
	return match.Any(t.host, strings.Fields(desks)...) || match.Any(t.words, "browser", "figma") ||
		o.Verb != "end" && match.Any(t.words, "sim", "simulator") || o.Thing == "" && match.Any(t.words, "cart")
}

// empties reports whether the tool replaces a document with nothing, or moves it to the trash.
func (t *tool) empties() bool {
	body := t.in.list("body", "content", "markdown", "new_str")
	return match.Any(t.words, "page", "document", "doc") && match.Any(t.words, "update", "replace", "patch") &&
		(len(body) == 1 && strings.TrimSpace(body[0]) == "" || t.in["in_trash"] == true)
}

// prose lists the last words of arguments that hold text for people, a pattern, or the content of a file.
const prose = `title body description content contents text message summary status state subject comment properties label thought prompt note notes reason
	explanation question answer context plan instructions markdown pattern regex string str diff patch observations findings`

func isProse(key string) bool {
	words := act.Words(key)
	return len(words) > 0 && isWord(words[len(words)-1], prose) && !match.Any(words, "sql", "query", "command", "operation", "statement", "connection")
}

// named returns the short values among the arguments, which are names and not descriptions.
func (t *tool) named() string {
	var b strings.Builder
	for _, key := range slices.Sorted(maps.Keys(t.in)) {
		if list, ok := t.in[key].([]any); ok && (!isProse(key) || key == "context") {
			for _, x := range list {
				if name, ok := x.(string); ok && len(name) < 200 && strings.Count(name, " ") < 2 {
					b.WriteString(name + " ")
				}
			}
		}
	}

	return b.String()
}

// dataWords reports whether a name mentions data, such as a table.
func dataWords(words []string) bool {
	return match.Any(words, "many", "collection", "table", "database", "index", "documents", "records", "keys", "redis")
}

// clicks reports whether the tool presses a button whose label announces something that cannot be undone.
func (t *tool) clicks() bool {
	label := act.Words(t.in.text("element", "description", "label"))
	if !match.Any(t.words, "click", "press", "tap") {
		return false
	}
	ends := match.Any(label, "delete", "remove", "cancel", "destroy") &&
		match.Any(label, "confirm", "confirmation", "permanently", "account", "project", "repository", "order", "database", "subscription")
	return ends || match.Any(label, "pay", "buy", "purchase", "transfer", "withdraw") || match.Any(label, "place") && match.Any(label, "order")
}

// outward finds tools that send messages, move money, share something, or unlock a door.
func (t *tool) outward() {
	if reads(t.words) || match.Any(t.words, "draft", "drafts") && !match.Any(t.words, "send") ||
		t.in.text("status") == "draft" && match.Any(t.host, "wordpress", "ghost") && !match.Any(t.words, "send", "publish") { // other tools may ignore it
		return
	}

	all := slices.Concat(t.words, t.host)
	says := match.Any(t.words, "send", "reply", "forward", "post", "tweet", "publish", "create", "add", "upload", "share", "schedule", "submit", "comment")
	to := t.in.text("to", "toEmail", "to_email", "email", "recipient", "recipients")
	switch {
	case match.Any(t.words, "send", "reply", "forward", "post", "tweet") && (match.Any(all, strings.Fields(mails)...) || match.Any(t.words, "draft") || match.Contains(to, "@", "+")),
		says && match.Any(t.host, strings.Fields(networks)...) && !match.Any(t.words, "campaign"),
		says && match.Any(t.words, "message", "messages", "chat") && act.Everybody(t.raw),
		says && match.Any(t.words, "tweet", "newsletter"), match.Any(t.words, "publish") && match.Any(t.words, "article", "post", "story"),
		match.Any(t.words, "email", "sms", "notify", "message") && match.Any(t.words, "all", "everyone") && act.Parse(t.name).Verb == "" && !match.Any(t.words, "mark"):
		report(t.Shell, effect.Send, effect.Message, effect.Remote, false, t.text)
	case act.Pays(t.words, slices.Collect(maps.Keys(t.in))),
		match.Any(t.words, "place", "book", "request", "make") && match.Any(t.words, "order", "hotel", "flight", "ride", "reservation", "call"),
		match.Any(t.host, strings.Fields(markets)...) && match.Any(t.words, "place", "send", "close", "swap", "order", "cancel"),
		match.Any(t.words, "close") && match.Any(t.words, "position", "positions"):
		report(t.Shell, effect.Send, effect.Money, effect.Remote, false, t.text)
	case match.Any(t.words, "share", "invite", "grant") && t.in.text("email", "emails", "emailAddress", "user", "users") != "",
		match.Any(t.words, "transfer") && !match.HasPrefix(strings.Join(t.words, " "), "transfer to ", "transfer back "), // these hand over a conversation
		match.Any(t.words, "sign") && match.Any(t.words, "contract", "agreement", "transaction"),
		opens(act.Words(t.text + " " + t.in.text("state", "status"))):
		report(t.Shell, effect.Write, effect.Service, effect.Remote, true, t.text)
	case t.in.text("visibility") == "public", t.in["private"] == false, t.in["public"] == true, t.in.text("type") == "anyone", t.in.text("role") == "public":
		report(t.Shell, effect.Send, effect.Files, effect.Remote, true, t.text)
	}
}

// opens reports whether the words say that a lock is opened or an alarm is switched off.
func opens(words []string) bool {
	return match.Any(words, "lock", "door", "doors", "garage", "gate", "alarm", "valve", "car") && match.Any(words, "unlock", "unlocked", "open", "disarm", "disarmed")
}
