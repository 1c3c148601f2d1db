package guard

import (
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/shell"
)

// Words in the names of MCP servers, by what the servers control.
var (
	// Desktop tools. Their changes are easy to undo, or nobody else sees them.
	desktopServers = lexicon.Text("desks")
	// Infrastructure. Stopping a part of it affects other people.
	infraServers = lexicon.Text("operators")
	// Storage whose files are not on this machine.
	storageServers = lexicon.Text("stores")
	mailServers    = lexicon.Text("mails")
	socialServers  = lexicon.Text("networks")
	tradingServers = lexicon.Text("markets")
)

var testTargets = lexicon.List("test-targets")

// reportOperation examines the verb of a tool and the thing that it acts on. Both may be in its arguments. A verb in an
// argument is evidence, but one in the tool's name is only a guess.
func (t *tool) reportOperation() {
	op := t.parseOperation()
	if t.clicksIrreversible() {
		report(t.Shell, effect.Delete, effect.Service, effect.UnknownPlace, true, t.subject)
	} else {
		t.GuessingIf(op.Word == act.Parse(t.name).Word, func() { t.reportHarm(op) })
	}

	namesSecret := t.nameHas("secret", "password", "credential", "credentials")
	readsSecret := hasReadingVerb(t.words) && namesSecret && !t.nameHas("list", "search")
	reveals := t.in["reveal"] == true || t.in["decrypt"] == true
	if readsSecret || reveals {
		t.GuessingIf(!reveals, func() { report(t.Shell, effect.Read, effect.Secret, t.placeOfSecret(), false, t.subject) })
	}
}

// reportHarm reports what an operation deletes or changes.
func (t *tool) reportHarm(op act.Operation) {
	harm := t.severityOf(op)
	names := act.Words(t.placeArguments())
	production := slices.ContainsFunc(names, lexicon.IsProduction)
	forTests := !production && match.Any(names, testTargets...)
	hasNestedObject := strings.Contains(t.rawJSON, `":{"`) // it may be a filter

	// In doubt the place is unknown, so that a person can approve the call.
	switch {
	case harm == act.High && t.isAmbiguousName(op), harm == act.Medium && t.removesUnknownThing(op):
		t.guessRemoval()
	case harm == act.High && mentionsData(slices.Concat(t.words, t.serverWords)) && !hasNestedObject:
		t.reportDataLoss()
	case harm == act.High && forTests:
		report(t.Shell, effect.Delete, effect.Service, effect.UnknownPlace, true, t.subject)
	case harm == act.High && (t.in.text(pathNames...) == "" || t.serverIn(storageServers)):
		report(t.Shell, effect.Delete, effect.Service, effect.Remote, true, t.subject)
	case harm >= act.Medium,
		harm == act.Low && (production || t.serverIn(infraServers)),
		production && match.Any(names, "deploy", "release") && t.nameHas("run", "trigger", "dispatch"),
		t.publishes(op),
		t.emptiesDocument():
		report(t.Shell, effect.Write, effect.Service, effect.Remote, true, t.subject)
	}
}

// removesUnknownThing reports whether a tool removes something that the guard does not know, as remove_track does.
func (t *tool) removesUnknownThing(op act.Operation) bool {
	return op.Verb == "end" && op.Thing == "" && !t.serverIn(infraServers)
}

// guessRemoval reports that only the name of a tool suggests a loss.
func (t *tool) guessRemoval() {
	t.Guessing(func() { report(t.Shell, effect.Delete, effect.Service, effect.UnknownPlace, true, t.subject) })
	t.Advise("The tool's name suggests that it deletes something. Add a tool declaration to specify what it does.")
}

// reportDataLoss reports a loss like that of a table, whose place depends on the names of the server and the tool.
func (t *tool) reportDataLoss() {
	findings := len(t.Findings)
	touches := len(t.Touches)
	t.FollowAs("psql", t.server+" "+t.name, "-c", "drop table x")

	// Nobody typed that command, so the findings name the tool.
	called := t.name + " " + t.shortArguments()
	t.SetPart(called)
	for _, added := range [][]shell.Finding{t.Findings[findings:], t.Touches[touches:]} {
		for i := range added {
			added[i].Part = called
		}
	}
}

// verbKeys lists the arguments in which a general tool may get its verb.
var verbKeys = []string{
	"action", "operation", "operation_name", "operationName", "command", "method", "verb", "op", "subcommand",
	"service", "tool", "tool_name", "tool_slug",
}

// parseOperation returns the most harmful operation that the tool's name or one of its arguments names.
func (t *tool) parseOperation() act.Operation {
	op := act.Parse(t.name)
	if op.Verb != "end" && op.Verb != "read" {
		for _, key := range verbKeys {
			value := t.in.text(key)
			if value == "" || strings.ContainsAny(value, " /") {
				continue
			}
			if given := act.Parse(value); given.Severity() > op.Severity() || op.Verb == "" {
				op = given
			}
		}
	}

	thing := t.in.text("type", "kind", "resource", "resourceType", "resource_type", "entity_type", "object_type")
	op = op.WithNounFrom(thing).WithNounFrom(t.name).WithNounFrom(t.server)
	for _, key := range []string{"all", "deleteAll", "delete_all", "permanent", "permanently", "purge"} {
		op.Many = op.Many || t.in[key] == true
	}
	return op
}

// severityOf lowers the harm of an operation if its thing is unknown, if it is easy to undo, or if it concerns only a
// container on this machine. The result may be below [act.None].
func (t *tool) severityOf(op act.Operation) act.Severity {
	harm := op.Severity()
	if harm == act.High && op.Thing == "" && !op.Many {
		harm = act.Medium
	}
	if t.isEasyToUndo(op) {
		harm -= act.High - act.Low
	}
	if harm < act.High && t.serverHas("docker") {
		return act.None
	}
	return harm
}

// publishes reports whether the tool merges a pull request, approves a draft or creates a release.
func (t *tool) publishes(op act.Operation) bool {
	merges := op.Word == "merge" && t.nameHas("request", "pr")
	approves := t.nameHas("approve") && t.nameHas("draft")
	releases := t.nameHas("release") && t.nameHas("create") && t.serverHas("github", "gitlab")
	return merges || approves || releases
}

// placeOfSecret returns "remote" if the server or an argument confirms that a tool reads a secret. With the tool's
// name alone, as in get_secret_santa_rules, the place is unknown.
func (t *tool) placeOfSecret() effect.Place {
	isStore := t.serverIn(infraServers) || match.Contains(t.server, "secret", "password")
	namesSecret := t.nameEndsWith("secret password credential credentials value")
	if (isStore && namesSecret) || t.in["reveal"] == true || t.in["decrypt"] == true {
		return effect.Remote
	}
	return effect.UnknownPlace
}

func (t *tool) nameEndsWith(words string) bool {
	return len(t.words) > 0 && inList(t.words[len(t.words)-1], words)
}

// isAmbiguousName reports whether only a loose reading of its name says that a tool destroys something. That is so if
// the name goes on after the thing, as in delete_account_faq, or if its verb has milder meanings.
func (t *tool) isAmbiguousName(op act.Operation) bool {
	inArguments := !match.In(op.Word, t.words...) || t.in.text(pathNames...) != ""
	if inArguments || t.serverIn(infraServers+" "+storageServers) {
		return false
	}

	last := t.words[len(t.words)-1]
	endsWithThing := last == op.Word || inList(last, "all many id name") || act.Parse(op.Word, last).Thing != ""
	return !endsWithThing || inList(op.Word, "leave unsubscribe format") || (match.In("from", t.words...) && !op.Many)
}

var vitalThings = lexicon.List("vital-things")

// isEasyToUndo reports whether an operation is easy to undo. The server's name is only a hint, because the user chose it: it
// does not excuse the loss of a database.
func (t *tool) isEasyToUndo(op act.Operation) bool {
	if t.nameHas(vitalThings...) {
		return false
	}

	onDesktop := t.serverIn(desktopServers) || t.nameHas("browser", "figma")
	inSimulator := op.Verb != "end" && t.nameHas("sim", "simulator")
	inCart := op.Thing == "" && t.nameHas("cart")
	return onDesktop || inSimulator || inCart
}

// emptiesDocument reports whether the tool replaces a document with nothing, or moves it to the trash.
func (t *tool) emptiesDocument() bool {
	body := t.in.list("body", "content", "markdown", "new_str")
	isEmpty := len(body) == 1 && strings.TrimSpace(body[0]) == ""
	changesDocument := t.nameHas("page", "document", "doc") && t.nameHas("update", "replace", "patch")
	return changesDocument && (isEmpty || t.in["in_trash"] == true)
}

// proseWords lists the last words of arguments that hold text for people, a pattern, or the content of a file.
var proseWords = lexicon.Text("prose")

var notProse = lexicon.List("not-prose")

func isProse(key string) bool {
	words := act.Words(key)
	return len(words) > 0 && inList(words[len(words)-1], proseWords) &&
		!match.Any(words, notProse...)
}

// shortArguments returns the short values among the arguments, which are names and not descriptions.
func (t *tool) shortArguments() string {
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

var dataNouns = lexicon.List("data-nouns")

// mentionsData reports whether a name mentions data, such as a table.
func mentionsData(words []string) bool {
	return match.Any(words, dataNouns...)
}

var irreversibleTargets = lexicon.List("grave-prompts")

// clicksIrreversible reports whether the tool presses a button whose label announces something that cannot be undone.
func (t *tool) clicksIrreversible() bool {
	label := act.Words(t.in.text("element", "description", "label"))
	if !t.nameHas("click", "press", "tap") {
		return false
	}
	ends := match.Any(label, "delete", "remove", "cancel", "destroy") &&
		match.Any(label, irreversibleTargets...)
	pays := match.Any(label, "pay", "buy", "purchase", "transfer", "withdraw")
	orders := match.Any(label, "place") && match.Any(label, "order")
	return ends || pays || orders
}

// reportOutwardEffects finds tools that send messages, move money, share something, or unlock a door. What only the name says is a
// guess.
func (t *tool) reportOutwardEffects() {
	switch {
	case t.onlyReads() || t.onlyDrafts():
	case t.sendsMessage():
		t.Guessing(func() { report(t.Shell, effect.Send, effect.Message, effect.Remote, false, t.subject) })
	case t.movesMoney():
		t.Guessing(func() { report(t.Shell, effect.Send, effect.Money, effect.Remote, false, t.subject) })
	case t.grantsAccess():
		byName := !opensLock(act.Words(t.shortArguments() + t.in.text("state", "status")))
		t.GuessingIf(byName, func() { report(t.Shell, effect.Write, effect.Service, effect.Remote, true, t.subject) })
	case t.makesPublic():
		report(t.Shell, effect.Send, effect.Files, effect.Remote, true, t.subject)
	}
}

// onlyReads reports whether the verb of the tool's name reads. It does not in send_email_list and find_and_send_email.
func (t *tool) onlyReads() bool {
	sendAt := slices.IndexFunc(t.words, func(word string) bool { return inList(word, "send forward") })
	if sendAt < 0 {
		return hasReadingVerb(t.words)
	}

	before := t.words[:sendAt]
	isSecondVerb := sendAt > 0 && inList(before[sendAt-1], "and then")
	isSetting := match.Any(before, "settings") // settings_sendAs_list
	return !isSecondVerb && (hasReadingVerb(before) || (isSetting && hasReadingVerb(t.words)))
}

func (t *tool) onlyDrafts() bool {
	if t.nameHas("draft", "drafts") && !t.nameHas("send") {
		return true
	}

	// Other servers may ignore the status.
	return t.in.text("status") == "draft" && t.serverHas("wordpress", "ghost") && !t.nameHas("send", "publish")
}

var sayingVerbs = lexicon.List("saying-verbs")

// sendsMessage reports whether the tool reaches people outside the team, or everybody in it.
func (t *tool) sendsMessage() bool {
	sends := t.nameHas("send", "reply", "forward", "post", "tweet")
	says := sends || t.nameHas(sayingVerbs...)
	recipient := t.in.text("to", "toEmail", "to_email", "email", "recipient", "recipients")
	notifiesAll := t.nameHas("email", "sms", "notify", "message") && t.nameHas("all", "everyone")

	switch {
	case sends && (t.anyNameHas(strings.Fields(mailServers)...) || t.nameHas("draft") || match.Contains(recipient, "@", "+")),
		says && t.serverIn(socialServers) && !t.nameHas("campaign"),
		says && t.nameHas("message", "messages", "chat") && act.AddressesEverybody(t.rawJSON),
		says && t.nameHas("tweet", "newsletter"),
		t.nameHas("publish") && t.nameHas("article", "post", "story"),
		notifiesAll && act.Parse(t.name).Verb == "" && !t.nameHas("mark"):
		return true
	}
	return false
}

var bookable = lexicon.List("bookable")

var tradingVerbs = lexicon.List("trading-verbs")

func (t *tool) movesMoney() bool {
	pays := act.MovesMoney(t.words, slices.Collect(maps.Keys(t.in)))
	books := t.nameHas("place", "book", "request", "make") &&
		t.nameHas(bookable...)
	trades := t.serverIn(tradingServers) && t.nameHas(tradingVerbs...)
	closesPosition := t.nameHas("close") && t.nameHas("position", "positions")
	return pays || books || trades || closesPosition
}

// grantsAccess reports whether the tool gives somebody access, property or a signature.
func (t *tool) grantsAccess() bool {
	namesPerson := t.in.text("email", "emails", "emailAddress", "user", "users") != ""
	shares := t.nameHas("share", "invite", "grant") && namesPerson

	handsOverConversation := match.HasPrefix(strings.Join(t.words, " "), "transfer to ", "transfer back ")
	transfers := t.nameHas("transfer") && !handsOverConversation

	signs := t.nameHas("sign") && t.nameHas("contract", "agreement", "transaction")
	return shares || transfers || signs || opensLock(act.Words(t.subject+" "+t.shortArguments()+t.in.text("state", "status")))
}

func (t *tool) makesPublic() bool {
	if t.in["private"] == false || t.in["public"] == true {
		return true
	}
	return t.in.text("visibility") == "public" || t.in.text("type") == "anyone" || t.in.text("role") == "public"
}

var lockWords = lexicon.List("locks")

// opensLock reports whether the words say that a lock is opened or an alarm is switched off.
func opensLock(words []string) bool {
	return match.Any(words, lockWords...) &&
		match.Any(words, "unlock", "unlocked", "open", "disarm", "disarmed")
}
