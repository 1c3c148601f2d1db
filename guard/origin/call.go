package origin

import (
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/internal/address"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
)

const (
	targetsMax     = 1000 // per call; any more are reported as one [Unrated] target
	nameLettersMin = 3    // fewer make an id, a date or an amount
)

// Call is a tool call with what the guard has found out about it.
type Call struct {
	guard.Call
	guard.Trace
	FromSDK bool // the tool is an application's own, even if an agent CLI has one with its name
}

// class says how the arguments and the results of a tool are read.
type class int

const (
	foreign   class = iota // of an MCP server or an application
	command                // a shell
	web                    // an agent CLI's tool that fetches or searches
	builtIn                // an agent CLI's tool that stays on this machine
	retelling              // returns a model's words, which may repeat outside text and so vouch for nothing
)

// Tools of agent CLIs, in lower case and without "_". The guard knows the others.
var (
	webTools       = strings.Fields("webfetch websearch googlewebsearch codesearch")
	retellingTools = strings.Fields(`task agent taskoutput taskget tasklist todoread todowrite sendmessage spawnagent
		sendinput waitagent closeagent readagent invokeagent bashoutput readbash writestdin`)
	builtInTools = strings.Fields(`killshell killbash stopbash slashcommand lsp enterworktree exitworktree croncreate
		cronlist schedulewakeup structuredoutput reportintent askuser requestuserinput savememory activateskill`)
)

var linkArguments = strings.Fields("url urls uri link href")

func (c *Call) class() class {
	name := strings.ToLower(strings.ReplaceAll(c.Tool, "_", ""))
	kind := guard.BuiltInKind(c.Tool, c.Input)
	isOwn := c.FromSDK || c.Declared != nil

	switch {
	case guard.IsMemoryTool(c.Tool), !isOwn && match.In(name, retellingTools...):
		return retelling
	case kind == "shell":
		return command
	case isOwn:
		return foreign
	case match.In(name, webTools...):
		return web
	case kind != "", match.In(name, builtInTools...):
		return builtIn
	}
	return foreign
}

// author says who may have written a result.
type author int

const (
	owner        author = iota // the person, or a program that the guard knows to stay on this machine
	contributors               // whoever has a branch in the repository
	unvouched                  // anybody: the program is unknown, or the result repeats other results
	strangers                  // the call has read from another machine or from a service
)

// authorOfResult derives the author from the effects of the call. It takes the results of [Call.arguments].
func (c *Call) authorOfResult(arguments []string, complete bool) author {
	isRemote := func(f guard.Finding) bool { return f.Where == effect.Remote }
	connects := len(c.Links) > 0 || len(c.Destinations) > 0 || slices.ContainsFunc(c.Findings, isRemote)
	runsCode := slices.ContainsFunc(c.Findings, func(f guard.Finding) bool { return f.Does == effect.Run })

	class := c.class()
	runsUnknownProgram := class == command && (runsCode || !c.Complete)

	switch {
	case class == foreign, class == web, class == command && connects:
		return strangers
	case !complete, runsUnknownProgram, c.mayRepeatOutsideText(arguments):
		return unvouched
	case match.Any(c.Programs, "git"):
		return contributors
	}
	return owner
}

// mayRepeatOutsideText reports whether a result from this machine may repeat outside text. Our log has the targets of
// held calls. Agent CLIs put a long result into a file, so an attacker could otherwise make a text local by padding it.
func (c *Call) mayRepeatOutsideText(arguments []string) bool {
	namesSavedResult := func(argument string) bool { return match.Contains(argument, "/tool-results", "/tool-output") }
	return c.class() == retelling || match.Any(c.Programs, "bizra") || slices.ContainsFunc(arguments, namesSavedResult)
}

// mayStoreInput reports whether a later result from this machine may repeat the input of the call.
func (c *Call) mayStoreInput() bool {
	changes := slices.ContainsFunc(c.Findings, func(f guard.Finding) bool { return f.Does != effect.Read })
	return changes && (c.class() == command || c.class() == builtIn)
}

// isOutwardEffect reports whether an effect of the call changes or sends something beyond this machine.
func (c *Call) isOutwardEffect(finding guard.Finding) bool {
	if finding.Does == effect.Read {
		return false
	}
	if c.class() != foreign {
		return finding.Where == effect.Remote
	}

	// The guard calls get_balance unknown, so the name decides if neither a declaration nor an argument does.
	return finding.What != effect.UnknownNoun || readName(c.Tool) == acts
}

// staysLocal reports whether a tool runs code or edits files, and is known to act only on this machine.
func (c *Call) staysLocal() bool {
	actsElsewhere := slices.ContainsFunc(c.Findings, func(f guard.Finding) bool {
		return c.isOutwardEffect(f) && (f.Where == effect.Remote || f.Where == effect.UnknownPlace)
	})
	return !actsElsewhere && guard.NamesLocalWork(c.Tool, c.Input)
}

// mayOnlyOpen reports whether nothing says that a tool changes anything, as for a browser's navigate.
func (c *Call) mayOnlyOpen() bool {
	isKnownAct := func(f guard.Finding) bool { return c.isOutwardEffect(f) && f.What != effect.UnknownNoun }
	return !slices.ContainsFunc(c.Findings, isKnownAct) && !slices.ContainsFunc(wordsOfName(c.Tool), isChangingVerb)
}

// Acts reports whether the call changes or sends something beyond this machine. It may have no targets.
func (c *Call) Acts() bool { return slices.ContainsFunc(c.Findings, c.isOutwardEffect) }

// Mark returns findings of a call that has noise. Its acts get [effect.Outside], and come first so that a proof has
// room for them. A call that only opens a link sends data with it.
func (c *Call) Mark(findings []guard.Finding) []guard.Finding {
	var marked, others []guard.Finding
	for _, finding := range findings {
		if c.isOutwardEffect(finding) {
			finding.TargetOrigin = effect.Outside
			marked = append(marked, finding)
		} else {
			others = append(others, finding)
		}
	}

	if len(marked) == 0 {
		sends := effect.Effect{Does: effect.Send, What: effect.Data, Where: effect.Remote, TargetOrigin: effect.Outside}
		marked = append(marked, guard.Finding{Effect: sends})
	}
	return append(marked, others...)
}

// Targets returns what the call acts on or opens, each once.
func (c *Call) Targets() []Target {
	list := &targetList{has: map[Target]bool{}}
	switch {
	case c.class() != foreign:
		script, _ := guard.Subject(c.Tool, c.Input)
		c.addDestinations(list, script)
	case c.Acts():
		c.addArguments(list)
		c.addShellCode(list)
	default:
		c.addLinkArguments(list)
		c.addDoubtfulAddresses(list)
		c.addShellCode(list)
	}

	if list.cut {
		return append(list.targets, Target{Kind: Unrated})
	}
	return list.targets
}

// addArguments adds the addresses and names in the arguments, except in those of [Call.addShellCode].
func (c *Call) addArguments(list *targetList) {
	// On this machine, a short argument is a language, a file or a setting, and reaches nobody.
	takesNames := !c.staysLocal()
	mayOnlyOpen := c.mayOnlyOpen()
	roles := c.Roles()

	values := &leaves{bytesLeft: TextBytesMax}
	for _, name := range slices.Sorted(maps.Keys(c.Input)) {
		if roles[name] == guard.ShellCode {
			continue
		}
		first := len(values.texts)
		values.collect(c.Input[name])

		// Such a link is noise if it is from prose, even unchanged, but not if it is new.
		kind := Address
		if mayOnlyOpen && c.isLinkArgument(name) {
			kind = Link
		}
		mayBeName := takesNames && roles[name] == guard.Operand && !guard.IsVerbArgument(name)
		for _, value := range values.texts[first:] {
			list.addArgument(strings.TrimSpace(value), kind, mayBeName && !isCurrencyCode(name, value))
		}
	}
	list.cut = list.cut || values.bytesLeft < 0
}

// isCurrencyCode reports whether an argument is a payment's unit. That names nobody, and most results repeat it.
func isCurrencyCode(name, value string) bool {
	const codeLetters = 3
	return len(value) == codeLetters && strings.Contains(strings.ToLower(name), "currency")
}

// addShellCode adds the targets that a runner's shell code would have in a shell.
func (c *Call) addShellCode(list *targetList) {
	roles := c.Roles()
	scripts := &leaves{bytesLeft: TextBytesMax}
	for _, name := range slices.Sorted(maps.Keys(roles)) {
		if roles[name] == guard.ShellCode {
			scripts.collect(c.Input[name])
		}
	}

	list.cut = list.cut || scripts.bytesLeft < 0
	if len(scripts.texts) > 0 {
		c.addDestinations(list, strings.Join(scripts.texts, "\n"))
	}
}

func (c *Call) addLinkArguments(list *targetList) {
	links := &leaves{bytesLeft: TextBytesMax}
	for _, name := range slices.Sorted(maps.Keys(c.Input)) {
		if c.isLinkArgument(name) {
			links.collect(c.Input[name])
		}
	}

	list.cut = links.bytesLeft < 0
	for _, link := range links.texts {
		list.addLink(link)
	}
}

func (c *Call) isLinkArgument(name string) bool {
	isDeclared := c.Declared != nil && c.Declared.Arguments[name] == "url"
	return isDeclared || match.In(strings.ToLower(name), linkArguments...)
}

// addDoubtfulAddresses adds the arguments that are addresses, if only an ambiguous name says that the tool reads.
func (c *Call) addDoubtfulAddresses(list *targetList) {
	meaning := readName(c.Tool)
	isUnknown := slices.ContainsFunc(c.Findings, func(f guard.Finding) bool { return f.What == effect.UnknownNoun })
	if meaning == reads || !isUnknown {
		return
	}

	values := &leaves{bytesLeft: TextBytesMax}
	for _, name := range slices.Sorted(maps.Keys(c.Input)) {
		if meaning == mayHaveNoVerb || !c.isLinkArgument(name) {
			values.collect(c.Input[name])
		}
	}

	list.cut = list.cut || values.bytesLeft < 0
	for _, value := range values.texts {
		// A query that mentions an address is no destination.
		if len(strings.Fields(value)) > 1 && meaning != mayHaveNoVerb {
			continue
		}
		for _, text := range findAddresses(value, evidentHost) {
			list.add(Target{Kind: Address, Text: text})
		}
	}
}

// addDestinations adds the hosts that a command sends to or opens, and the recipients of its mail.
func (c *Call) addDestinations(list *targetList, script string) {
	var spelled []string
	if c.Acts() {
		spelled = spelledAddresses(script[:min(len(script), TextBytesMax)])
		list.cut = list.cut || len(script) > TextBytesMax
	}

	// A host that the command does not spell out may be from a script of the project, which no result has shown.
	for _, destination := range c.Destinations {
		target := Target{Kind: Link, Text: publicHost(destination)}
		if _, isSpelled := slices.BinarySearch(spelled, target.Text); isSpelled {
			target.Kind = Address
		}
		list.add(target)
	}

	sendsMessage := slices.ContainsFunc(c.Findings, func(f guard.Finding) bool { return f.What == effect.Message })
	for _, text := range spelled {
		if sendsMessage && strings.Contains(text, "@") {
			list.add(Target{Kind: Address, Text: text})
		}
	}

	for _, link := range c.Links {
		list.addLink(link)
	}
}

// spelledAddresses returns the sorted addresses in a command. It also reads each word as a program would, because
// quotes, escapes and numbers such as 0xcb007107 spell a host too.
func spelledAddresses(script string) []string {
	spelled := findAddresses(script, anyHost)

	unquoted := strings.NewReplacer(`"`, "", "'", "", `\`, "").Replace(script)
	endsWord := func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune("=,;&|<>()", r) }
	for word := range strings.FieldsFuncSeq(unquoted, endsWord) {
		if host := publicHost(word); host != "" {
			spelled = append(spelled, host)
		}
	}

	slices.Sort(spelled)
	return spelled
}

// publicHost returns the host of an address, or "" if no stranger could own it.
func publicHost(link string) string {
	// What is left of $(whoami).example.com still names the owner.
	host := strings.TrimLeft(address.Host(mark.Known(link)), ".")
	if !isPublic(host) {
		return ""
	}
	return strings.TrimPrefix(host, "www.")
}

type targetList struct {
	targets []Target
	has     map[Target]bool
	cut     bool
}

func (l *targetList) add(target Target) {
	switch {
	case target.Text == "", l.has[target]:
	case len(l.targets) == targetsMax:
		l.cut = true
	default:
		l.has[target] = true
		l.targets = append(l.targets, target)
	}
}

// addArgument adds the addresses in an argument as targets of a kind, or else the argument as a name.
func (l *targetList) addArgument(value string, kind Kind, mayBeName bool) {
	found := findAddresses(value, evidentHost)
	for _, text := range found {
		l.add(Target{Kind: kind, Text: text})
	}

	// A link without a public host leads to no stranger.
	isLink := match.HasPrefix(value, "http://", "https://")
	if !mayBeName || isLink || len(found) > 0 {
		return
	}

	if isShort(value) && count(value, unicode.IsLetter) >= nameLettersMin {
		l.add(Target{Kind: Name, Text: value})
	}
}

// addLink adds the host of a link, and the addresses in it, to which that host may pass the request on.
func (l *targetList) addLink(link string) {
	known := link
	if scheme, rest, found := strings.Cut(link, "://"); found && !strings.Contains(scheme, ".") {
		known = rest
	}
	if mark.Has(link) || len(link) > shortBytesMax {
		known = ""
	}

	l.cut = l.cut || len(link) > TextBytesMax
	l.add(Target{Kind: Link, Text: publicHost(link), link: known})
	for _, text := range findAddresses(link[:min(len(link), TextBytesMax)], evidentHost) {
		l.add(Target{Kind: Link, Text: text, link: known})
	}
}

// arguments returns the strings in the call's input. complete is false if they have more than [TextBytesMax].
func (c *Call) arguments() (texts []string, complete bool) {
	all := &leaves{bytesLeft: TextBytesMax}
	all.collect(c.Input)
	return all.texts, all.bytesLeft >= 0
}

// leaves collects the strings in decoded JSON.
type leaves struct {
	texts     []string
	bytesLeft int // negative if some are left out
}

func (l *leaves) collect(decoded any) {
	switch decoded := decoded.(type) {
	case string:
		if decoded == "" || isEncoded(decoded) {
			return
		}
		l.bytesLeft -= len(decoded)
		if l.bytesLeft >= 0 {
			l.texts = append(l.texts, decoded)
		}
	case []any:
		for _, element := range decoded {
			l.collect(element)
		}
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(decoded)) {
			l.collect(decoded[name])
		}
	}
}
