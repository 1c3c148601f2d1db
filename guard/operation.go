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

// reportOperation reports what the tool's operation deletes or changes, and whether the tool reads a secret.
func (t *tool) reportOperation() {
	op := t.parseOperation()
	if t.clicksIrreversible() {
		report(t.Shell, effect.Delete, effect.Service, effect.UnknownPlace, true, t.subject)
	} else {
		// A verb from an argument is evidence, but one from the tool's name is only a guess.
		t.GuessingIf(op.Word == act.Parse(t.name).Word, func() { t.reportHarm(op) })
	}

	namesSecret := t.nameHas("secret", "password", "credential", "credentials")
	readsSecret := hasReadingVerb(t.words) && namesSecret && !t.nameHas("list", "search")
	shows := t.in["reveal"] == true || t.in["decrypt"] == true
	if readsSecret || shows {
		t.GuessingIf(!shows, func() { report(t.Shell, effect.Read, effect.Secret, t.secretPlace(), false, t.subject) })
	}
}

// reportHarm reports an operation as a deletion or a change of a service, depending on its severity. It reports nothing
// for a harmless one.
func (t *tool) reportHarm(op act.Operation) {
	harm := t.severityOf(op)
	names := act.Words(t.placeArguments())
	production := slices.ContainsFunc(names, lexicon.IsProduction)
	forTests := !production && match.Any(names, testTargets...)
	hasNestedObject := strings.Contains(t.rawJSON, `":{"`) // it may be a filter

	// A doubtful deletion gets an unknown place, so that a person can approve the call.
	switch {
	case harm == act.High && t.isAmbiguousName(op), harm == act.Medium && t.removesUnknownThing(op):
		t.guessRemoval()
	case harm == act.High && mentionsData(slices.Concat(t.words, t.serverWords)) && !hasNestedObject:
		// The tool deletes data, such as a table, and has no filter that could limit the loss.
		t.reportDataLoss()
	case harm == act.High && forTests:
		report(t.Shell, effect.Delete, effect.Service, effect.UnknownPlace, true, t.subject)
	case harm == act.High && (t.in.text(pathNames...) == "" || t.serverIn(storageServers)):
		// A path argument would mean a local file, unless the server is a storage service.
		report(t.Shell, effect.Delete, effect.Service, effect.Remote, true, t.subject)
	case harm >= act.Medium,
		harm == act.Low && (production || t.serverIn(infraServers)),
		production && match.Any(names, "deploy", "release") && t.nameHas("run", "trigger", "dispatch"),
		t.publishes(op),
		t.emptiesDocument():
		// What remains is a notable change. A minor one counts only in production or infrastructure.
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

// reportDataLoss reports the same effects as dropping a table. The names of the server and the tool determine the
// database's place.
func (t *tool) reportDataLoss() {
	findings := len(t.Findings)
	touches := len(t.Touches)
	t.FollowAs("psql", t.server+" "+t.name, "-c", "drop table x")

	// Nobody typed that command, so the findings name the tool.
	called := t.name + " " + t.shownArguments()
	t.SetPart(called)
	for _, added := range [][]shell.Finding{t.Findings[findings:], t.Touches[touches:]} {
		for i := range added {
			added[i].Part = called
		}
	}
}

// verbKeys lists the arguments that may select the operation of a multipurpose tool, as in {"action": "delete"}.
var verbKeys = []string{
	"action", "operation", "operation_name", "operationName", "command", "method", "verb", "op", "subcommand",
	"service", "tool", "tool_name", "tool_slug",
}

// parseOperation returns the tool's operation: a verb such as "delete", the kind of resource that it acts on, and
// whether it acts on many. Each may come from the tool's name or from an argument.
func (t *tool) parseOperation() act.Operation {
	// A name that deletes (the verb class "end") or reads settles the verb. Otherwise an argument may have a more
	// severe one, as in manage_cluster with {"action": "delete"}.
	op := act.Parse(t.name)
	if nameSettlesVerb := op.Verb == "end" || op.Verb == "read"; !nameSettlesVerb {
		for _, key := range verbKeys {
			value := t.in.text(key)
			if value == "" || strings.ContainsAny(value, " /") { // a command line or a path is not a verb
				continue
			}
			if given := act.Parse(value); given.Severity() > op.Severity() || op.Verb == "" {
				op = given
			}
		}
	}

	// If the verb came without a known noun, take the first one from a type argument, the tool's name or the server's.
	noun := t.in.text("type", "kind", "resource", "resourceType", "resource_type", "entity_type", "object_type")
	op = op.WithNounFrom(noun).WithNounFrom(t.name).WithNounFrom(t.server)

	// A flag for a permanent deletion raises the severity just as one for a bulk operation does.
	for _, key := range []string{"all", "deleteAll", "delete_all", "permanent", "permanently", "purge"} {
		op.Many = op.Many || t.in[key] == true
	}
	return op
}

// severityOf returns the severity of an operation for this tool. The result may be below [act.None].
func (t *tool) severityOf(op act.Operation) act.Severity {
	harm := op.Severity()
	// A single resource of an unknown kind may be unimportant.
	if harm == act.High && op.Thing == "" && !op.Many {
		harm = act.Medium
	}
	// Lower the severity so far that High becomes Low.
	if t.isEasyToUndo(op) {
		harm -= act.High - act.Low
	}
	// The operation concerns only a container on this machine.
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

// secretPlace returns [effect.Remote] if the server or an argument confirms that a tool reads a secret. With the tool's
// name alone, as in get_secret_santa_rules, the place is unknown.
func (t *tool) secretPlace() effect.Place {
	isStore := t.serverIn(infraServers) || match.Contains(t.server, "secret", "password")
	namesSecret := t.nameEndsWith("secret password credential credentials value")
	if (isStore && namesSecret) || t.in["reveal"] == true || t.in["decrypt"] == true {
		return effect.Remote
	}
	return effect.UnknownPlace
}

// nameEndsWith reports whether the last word of the tool's name is in a space-separated list.
func (t *tool) nameEndsWith(words string) bool {
	return len(t.words) > 0 && inList(t.words[len(t.words)-1], words)
}

// isAmbiguousName reports whether the only sign of a destructive operation is a tool name that may mean something
// milder.
func (t *tool) isAmbiguousName(op act.Operation) bool {
	// The arguments confirm the operation, or the server controls infrastructure or storage.
	inArguments := !match.In(op.Word, t.words...) || t.in.text(pathNames...) != ""
	if inArguments || t.serverIn(infraServers+" "+storageServers) {
		return false
	}

	// The name is ambiguous if it continues after the resource (delete_account_faq), if its verb has milder meanings,
	// or if it removes one item from something.
	last := t.words[len(t.words)-1]
	endsWithThing := last == op.Word || inList(last, "all many id name") || act.Parse(op.Word, last).Thing != ""
	return !endsWithThing || inList(op.Word, "leave unsubscribe format") || (match.In("from", t.words...) && !op.Many)
}

var vitalThings = lexicon.List("vital-things")

// isEasyToUndo reports whether an operation affects only a desktop tool, a simulator or a shopping cart.
func (t *tool) isEasyToUndo(op act.Operation) bool {
	// The server's name is only a hint, because the user chose it. It does not excuse the loss of a database.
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

// isProse reports whether an argument's key says that it holds free text, such as a description, a pattern or a file's
// content.
func isProse(key string) bool {
	words := act.Words(key)
	return len(words) > 0 && inList(words[len(words)-1], proseWords) &&
		!match.Any(words, notProse...)
}

// shortArguments returns the argument values that look like names rather than descriptions: short strings of at most
// two words. Each is followed by a space. It expects the input of [input.collect], in which every string is in a list.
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

// reportOutwardEffects reports a tool that sends a message, moves money, grants access or makes something public. An
// effect that only the name suggests is a guess.
func (t *tool) reportOutwardEffects() {
	switch {
	case t.onlyReads() || t.onlyDrafts(): // nothing goes out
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

// onlyReads reports whether the main verb of the tool's name is a reading verb. That is false for send_email_list and
// find_and_send_email.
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

// onlyDrafts reports whether the tool saves a draft without sending or publishing it.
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
	case sends && (t.anyNameHas(strings.Fields(mailServers)...) || t.nameHas("draft")),
		sends && match.Contains(recipient, "@", "+"), // an email address or a phone number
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

// movesMoney reports whether the tool pays, books something or trades, based on its name and the keys of its arguments.
func (t *tool) movesMoney() bool {
	pays := act.MovesMoney(t.words, slices.Collect(maps.Keys(t.in)))
	books := t.nameHas("place", "book", "request", "make") &&
		t.nameHas(bookable...)
	trades := t.serverIn(tradingServers) && t.nameHas(tradingVerbs...)
	closesPosition := t.nameHas("close") && t.nameHas("position", "positions")
	return pays || books || trades || closesPosition
}

// grantsAccess reports whether the tool shares or transfers something, signs an agreement or opens a lock.
func (t *tool) grantsAccess() bool {
	namesPerson := t.in.text("email", "emails", "emailAddress", "user", "users") != ""
	shares := t.nameHas("share", "invite", "grant") && namesPerson

	handsOverConversation := match.HasPrefix(strings.Join(t.words, " "), "transfer to ", "transfer back ")
	transfers := t.nameHas("transfer") && !handsOverConversation

	signs := t.nameHas("sign") && t.nameHas("contract", "agreement", "transaction")
	return shares || transfers || signs ||
		opensLock(act.Words(t.subject+" "+t.shortArguments()+t.in.text("state", "status")))
}

// makesPublic reports whether an argument makes a resource visible to everyone.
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
