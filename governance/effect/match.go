package effect

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/pci"
)

// The kinds of names in [Match.Who].
const (
	AgentPrefix = "agent:"
	OwnerPrefix = "owner:"
	TeamPrefix  = "team:"
)

// Unattended is the name in [Match.Who] for the agents with [Who.Unattended].
const Unattended = "unattended"

// Tool names for operations that are not tool calls.
const (
	ModelTool  = "model"  // a request to a model
	MemoryTool = "memory" // storing a memory
)

// Who is an agent's identity as recorded in a region's registry.
type Who struct {
	Agent string   `json:"agent"`          // agent ID
	Name  string   `json:"name,omitempty"` // shared by its instances; "agent:" matches the ID or the name
	Owner string   `json:"owner"`          // "" if the agent is self-registered
	Teams []string `json:"teams,omitempty"`

	// Unattended is true if an operator or an invitation registered the agent without marking it as attended. It is
	// false for a self-registered agent, such as an SDK agent in a workstation's own region, because nobody has
	// declared where that agent runs.
	Unattended bool `json:"unattended,omitempty"`
}

// Is reports whether a name in a rule, such as "team:finance" or "agent:shop.*", selects the agent. The name
// "unattended" selects agents that were registered as running without a person present.
func (w *Who) Is(name string) bool {
	if name == Unattended {
		return w.Unattended
	}
	if agent, found := strings.CutPrefix(name, AgentPrefix); found {
		return NameMatches(agent, w.Agent) || (w.Name != "" && NameMatches(agent, w.Name))
	}
	if owner, found := strings.CutPrefix(name, OwnerPrefix); found {
		return w.Owner != "" && NameMatches(owner, w.Owner)
	}

	wanted, found := strings.CutPrefix(name, TeamPrefix)
	return found && slices.ContainsFunc(w.Teams, func(team string) bool { return NameMatches(wanted, team) })
}

// NameMatches reports whether name matches pattern, which is either an exact name or a prefix followed by *.
func NameMatches(pattern, name string) bool {
	if prefix, isWildcard := strings.CutSuffix(pattern, "*"); isWildcard {
		return strings.HasPrefix(name, prefix)
	}
	return pattern == name
}

// Limits on teams.
const (
	TeamBytesMax = 48 // maximum length of a team name
	TeamsMax     = 16 // maximum number of teams per agent
)

// ReadTeams reads the optional "teams" field of o and returns the names sorted. Errors are recorded in o.
func ReadTeams(o *pci.Object) []string {
	if !o.Has("teams") {
		return nil
	}

	teams := o.Texts("teams", TeamsMax, TeamBytesMax)
	if err := validateEach(teams, CheckTeam); err != nil {
		o.Failf("field teams: %v", err)
	}
	return slices.Compact(slices.Sorted(slices.Values(teams)))
}

// CheckTeam returns an error if name is not a valid team name.
func CheckTeam(name string) error {
	if name == "" || len(name) > TeamBytesMax || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789._-") != "" {
		return fmt.Errorf("team name %.60q must be 1 to %d lowercase letters, digits, '.', '_' or '-'",
			name, TeamBytesMax)
	}
	return nil
}

// Match selects calls. A call must match every field that is set. A list field matches if any of its values matches.
type Match struct {
	// These fields contain patterns; see [Who.Is] and [NameMatches].
	Who, UnlessWho   []string `json:",omitempty"`
	Tool, UnlessTool []string `json:",omitempty"`

	// A single effect must match all of these fields. If none is set, calls without effects also match.
	Does         []Verb // verbs and declaration words; see [Verb.Meaning]
	What         []Noun
	Where        []Place
	Label        []string
	Whole, Lost  bool
	TargetOrigin TargetOrigin `json:",omitempty"`
}

// NamesEffects reports whether m selects calls by what they do, and not only by their agent or tool.
func (m *Match) NamesEffects() bool {
	return len(m.Does)+len(m.What)+len(m.Where)+len(m.Label) > 0 || m.Whole || m.Lost || m.TargetOrigin != ""
}

// SelectsAgent reports whether who satisfies m.Who and m.UnlessWho. An unknown (nil) agent could be anyone, so it is
// always selected.
func (m *Match) SelectsAgent(who *Who) bool {
	if who == nil {
		return true
	}
	named := len(m.Who) == 0 || slices.ContainsFunc(m.Who, who.Is)
	return named && !slices.ContainsFunc(m.UnlessWho, who.Is)
}

// ToolMatches is [NameMatches] for a tool. It ignores case and invisible characters, because some clients run refund if
// a model asks for Refund.
func ToolMatches(pattern, tool string) bool {
	return newToolName(tool).matchesLoosely(pattern)
}

// toolName is the name of a tool with its [VisibleName], which takes too long to compute for each pattern.
type toolName struct {
	exact, visible string
	mayBeBare      bool // a pattern may also name an MCP tool without its server
}

func newToolName(tool string) toolName {
	return toolName{exact: tool, visible: VisibleName(tool)}
}

// matchesLoosely implements [ToolMatches].
func (t toolName) matchesLoosely(pattern string) bool {
	if matchesIgnoringCase(pattern, t.exact) {
		return true
	}
	return (len(t.visible) < len(t.exact) && matchesIgnoringCase(pattern, t.visible)) || t.matchesBare(pattern)
}

// matchesBare reports whether a pattern matches the TOOL in mcp__SERVER__TOOL. Both names may contain the separator.
func (t toolName) matchesBare(pattern string) bool {
	const prefix, separator = "mcp__", "__"
	if !t.mayBeBare || !matchesIgnoringCase(prefix+"*", t.visible) || pattern == ModelTool || pattern == MemoryTool {
		return false
	}

	for at := len(prefix) + 1; at < len(t.visible); at++ {
		if bare, found := strings.CutPrefix(t.visible[at:], separator); found && matchesIgnoringCase(pattern, bare) {
			return true
		}
	}
	return false
}

// selectsTool reports whether tool satisfies m.Tool and m.UnlessTool. Selection ignores case and invisible characters,
// but an exemption does not, so that a variant spelling can never escape a rule.
func (m *Match) selectsTool(tool toolName) bool {
	matchesExactly := func(pattern string) bool { return NameMatches(pattern, tool.exact) }

	named := len(m.Tool) == 0 || slices.ContainsFunc(m.Tool, tool.matchesLoosely)
	return named && !slices.ContainsFunc(m.UnlessTool, matchesExactly)
}

// namesTool reports whether m.Tool selects tool by its name or a prefix of it. A lone * does not count.
func (m *Match) namesTool(tool toolName) bool {
	return slices.ContainsFunc(m.Tool, func(pattern string) bool {
		return pattern != "*" && tool.matchesLoosely(pattern)
	})
}

// VisibleName returns a tool name with invisible characters and leading and trailing spaces removed. Users cannot see
// these characters, and a client may strip them before looking up the tool.
func VisibleName(tool string) string {
	return strings.Trim(strings.Map(dropInvisible, tool), " ")
}

// dropInvisible is a mapping function for [strings.Map] that drops control characters, whitespace other than the ASCII
// space, and default ignorable code points. The ranges are hard-coded because the Unicode tables change between Go
// versions, and all replicas must agree.
func dropInvisible(char rune) rune {
	if ' ' <= char && char <= '~' {
		return char
	}

	for _, span := range [...]struct{ first, last rune }{
		{0, 0xA0},
		{0xAD, 0xAD},
		{0x34F, 0x34F},
		{0x61C, 0x61C},
		{0x115F, 0x1160},
		{0x1680, 0x1680},
		{0x17B4, 0x17B5},
		{0x180B, 0x180F},
		{0x2000, 0x200F},
		{0x2028, 0x202F},
		{0x205F, 0x206F},
		{0x2800, 0x2800},
		{0x3000, 0x3000},
		{0x3164, 0x3164},
		{0xFE00, 0xFE0F},
		{0xFEFF, 0xFEFF},
		{0xFFA0, 0xFFA0},
		{0xFFF0, 0xFFFB},
		{0x1BCA0, 0x1BCA3},
		{0x1D173, 0x1D17A},
		{0xE0000, 0xE0FFF},
	} {
		if span.first <= char && char <= span.last {
			return -1
		}
	}
	return char
}

// matchesIgnoringCase is like [NameMatches] but ignores the case of ASCII letters. It does not use Unicode case
// folding, whose tables change between Go versions.
func matchesIgnoringCase(pattern, name string) bool {
	prefix, isWildcard := strings.CutSuffix(pattern, "*")
	if len(name) < len(prefix) || (!isWildcard && len(name) > len(prefix)) {
		return false
	}

	// Compare from the end, because tool names often share a prefix.
	for i := len(prefix) - 1; i >= 0; i-- {
		if lowerASCII(prefix[i]) != lowerASCII(name[i]) {
			return false
		}
	}
	return true
}

func lowerASCII(letter byte) byte {
	if 'A' <= letter && letter <= 'Z' {
		return letter - 'A' + 'a'
	}
	return letter
}

// selectsEffect reports whether e, one thing that a call does, satisfies all of m's selectors for effects. An unset
// selector matches any effect. labels must be e's labels, sorted.
func (m *Match) selectsEffect(e *Effect, labels []string) bool {
	if (m.Whole && !e.Whole) || (m.Lost && !e.Lost) {
		return false
	}
	if m.TargetOrigin != "" && m.TargetOrigin != e.TargetOrigin {
		return false
	}
	if !isEmptyOrContains(m.What, e.What) || !isEmptyOrContains(m.Where, e.Where) || !m.selectsVerb(e) {
		return false
	}

	return len(m.Label) == 0 || slices.ContainsFunc(m.Label, func(wanted string) bool {
		_, found := slices.BinarySearch(labels, wanted)
		return found
	})
}

// selectsVerb reports whether an effect matches m.Does. That lists plain verbs, such as "send", or words of tool
// declarations, such as "pays", each of which stands for a match of its own.
func (m *Match) selectsVerb(e *Effect) bool {
	return isEmptyOrContains(m.Does, e.Does) || slices.ContainsFunc(m.Does, func(word Verb) bool {
		meaning := word.Meaning()
		return meaning != nil && meaning.selectsEffect(e, nil)
	})
}

// selectsCall reports whether m selects the call, and returns the index of the matching effect, or -1 if m has no
// effect selectors or does not match. The caller precomputes the call's tool name and [Call.labelsByEffect].
func (m *Match) selectsCall(call *Call, tool toolName, labels [][]string) (effectIndex int, selected bool) {
	if !m.selectsTool(tool) || !m.SelectsAgent(call.Who) {
		return -1, false
	}
	if !m.NamesEffects() {
		return -1, true
	}

	// Prefer an effect with evidence over a guess, which was inferred from a name alone, because a guess can only make
	// the call require approval.
	firstGuess := -1
	for i := range call.Effects {
		if !m.selectsEffect(&call.Effects[i], labels[i]) {
			continue
		}
		if !call.Effects[i].IsGuess() {
			return i, true
		}
		if firstGuess < 0 {
			firstGuess = i
		}
	}
	return firstGuess, firstGuess >= 0
}

func isEmptyOrContains[T ~string](list []T, value T) bool {
	return len(list) == 0 || slices.Contains(list, value)
}

// Validate returns an error if m contains a value that no call can have.
func (m *Match) Validate() error {
	return cmp.Or(
		validateField("does", slices.Concat(verbs[:], declarationWords()), m.Does...),
		validateField("what", nouns[:], m.What...),
		validateField("where", places[:], m.Where...),
		m.TargetOrigin.validate(),
		validateEach(m.Label, validateLabel),
		validateEach(slices.Concat(m.Who, m.UnlessWho), validateWho),
		validateEach(slices.Concat(m.Tool, m.UnlessTool), validatePattern),
	)
}

func validateEach(names []string, validate func(string) error) error {
	for _, name := range names {
		if err := validate(name); err != nil {
			return err
		}
	}
	return nil
}

// validateWho returns an error unless name is a valid entry of [Match.Who]: "unattended", or a pattern with the prefix
// "agent:", "owner:" or "team:".
func validateWho(name string) error {
	if name == Unattended {
		return nil
	}

	kind, pattern, _ := strings.Cut(name, ":")
	prefix := kind + ":"
	if pattern == "" || !slices.Contains([]string{AgentPrefix, OwnerPrefix, TeamPrefix}, prefix) {
		return fmt.Errorf("%.60q does not identify anyone: use agent:NAME, owner:NAME, team:NAME or unattended", name)
	}

	if prefix == TeamPrefix && pattern != "*" {
		return CheckTeam(strings.TrimSuffix(pattern, "*"))
	}
	return validatePattern(pattern)
}

// validatePattern returns an error if an agent, owner or tool pattern has a * before its end, a comma, or surrounding
// spaces.
func validatePattern(pattern string) error {
	if strings.Contains(strings.TrimSuffix(pattern, "*"), "*") {
		return fmt.Errorf("%.60q contains a *, which is only allowed at the end", pattern)
	}
	if strings.Trim(pattern, " ") != pattern || strings.Contains(pattern, ",") {
		return fmt.Errorf("%.60q contains a comma or a leading or trailing space: write multiple names as [a, b]",
			pattern)
	}
	return nil
}
