// Package mcpname converts an agent CLI's name of an MCP tool to mcp__SERVER__TOOL.
//
// The CLIs replace punctuation, shorten long names, and may not show where the server's name ends, so the conversion is
// not always certain. A [Name] therefore also has every other reading, and can find those that a pattern of a policy
// names. The package reads no files and evaluates no rules.
package mcpname

import (
	"cmp"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/agents"
)

const (
	prefix    = "mcp__"
	separator = "__"
	gap       = "…" // stands for the part of a name that a CLI has left out
)

// Name is what is known about the name of a tool that may be an MCP tool.
type Name struct {
	CLI      string
	Spelling string   // as the CLI sent it
	Standard string   // mcp__SERVER__TOOL with only letters, digits, _ and -; "" if the server is unknown
	Readings []string // each mcp__SERVER__TOOL that the spelling may stand for; none if it is no MCP tool
	Bare     []string // each TOOL that it may stand for
}

// Tool returns the standard name, or else the CLI's.
func (n *Name) Tool() string { return cmp.Or(n.Standard, n.Spelling) }

// WithServer returns tool, unless that is the CLI's spelling of what is certainly an MCP tool. It then returns a name
// with a server, because the guard would take the server's name for the tool's verb.
func (n *Name) WithServer(tool string) string {
	switch {
	case tool != n.Spelling || len(n.Readings) == 0:
		return tool
	case n.Standard == "" && n.CLI == agents.Copilot: // none of its own tools has a dash
		return n.Readings[0]
	default:
		return n.Tool()
	}
}

// HidesVerb reports whether the tool is certainly an MCP tool, but its own name may begin at several places.
func (n *Name) HidesVerb() bool {
	return n.Standard == "" && n.CLI == agents.Copilot && strings.Count(n.Spelling, "-") > 1
}

// MayHaveOtherServer reports whether the tool may belong to an unlisted server whose name begins with a listed one's.
// Only Copilot CLI takes servers that bizra cannot see, and does not show where their names end.
func (n *Name) MayHaveOtherServer() bool {
	_, tool := split(n.Standard)
	return n.CLI == agents.Copilot && strings.Contains(tool, "-")
}

// Join returns mcp__SERVER__TOOL. It leaves no __ in SERVER, or the server's tools could get the declarations of
// another server.
func Join(server, tool string) string {
	words := strings.FieldsFunc(server, func(r rune) bool { return r == '_' })
	return prefix + strings.Join(words, "_") + separator + tool
}

func split(name string) (server, tool string) {
	server, tool, _ = strings.Cut(strings.TrimPrefix(name, prefix), separator)
	return server, tool
}

// standardize returns [Name.Standard], which has the characters that Claude Code keeps.
func standardize(server, tool string) string {
	return notWordOrDash.ReplaceAllString(Join(server, tool), "_")
}

// New returns the name of a tool whose server and own name the CLI has reported.
func New(cli, spelling, server, tool string) Name {
	n := Name{CLI: cli, Spelling: spelling, Standard: standardize(server, tool), Bare: []string{tool}}
	n.addReading(server, tool)
	return n
}

// Parse returns the name of a tool that no CLI has respelled, such as one from `bizra mcp`.
func Parse(tool string) Name { return Read("", tool, func() []string { return nil }) }

// ParseRecorded returns the name of a tool that was recorded either as mcp__SERVER__TOOL or in a CLI's spelling.
func ParseRecorded(cli, tool string) Name {
	if strings.HasPrefix(tool, prefix) {
		return Parse(tool)
	}
	return Read(cli, tool, func() []string { return nil })
}

// Read interprets a CLI's name of a tool. listServers returns the MCP servers in the CLI's settings, which may lack
// some. It is called only if the tool may be an MCP tool.
func Read(cli, spelling string, listServers func() []string) Name {
	name := Name{CLI: cli, Spelling: spelling}
	style := styleOf(cli)
	rest, hasPrefix := strings.CutPrefix(style.markGap(spelling), style.prefix)
	hasGap := strings.Contains(rest, gap)
	hasSeparator := strings.Contains(strings.TrimPrefix(spelling, style.prefix), style.separator)
	if !hasPrefix || slices.Contains(style.own, spelling) || (!hasGap && !hasSeparator) {
		return name
	}

	listed := slices.Sorted(slices.Values(listServers()))
	servers := map[string]string{} // by the CLI's spelling
	for _, server := range listed {
		servers[style.escape(server)] = server
	}
	isKnown := name.addSplits(&style, rest, servers)
	name.Standard = style.findStandard(spelling, servers)

	// The gap may hide the end of the server's name, and so the beginning of the tool's.
	head, tail, _ := strings.Cut(rest, gap)
	isCut := func(server string) bool { return strings.HasPrefix(style.escape(server)+style.separator, head) }
	if hasGap && (!isKnown || slices.ContainsFunc(listed, isCut)) {
		name.Readings = append(name.Readings, prefix+rest)
		if style.separator != separator || !strings.Contains(rest, separator) {
			name.Bare = append(name.Bare, gap+strings.TrimPrefix(tail, "_"))
		}
	}

	// What looks like a hash may be a part of the real name.
	if style.hash != nil && style.hash.MatchString(spelling) {
		_, tool := split(spelling)
		name.Readings = append(name.Readings, spelling)
		name.Bare = append(name.Bare, tool)
	}
	return name
}

// addSplits adds a reading for each separator in a name without its prefix, and reports whether one has a known server.
// That rules out the servers with shorter names, unless they are known too. It does not rule out those with longer
// ones, such as shop_eu beside shop, because the settings may lack them.
func (n *Name) addSplits(s *style, rest string, servers map[string]string) (isKnown bool) {
	for at := 1; at < len(rest); at++ {
		tool, isSplit := strings.CutPrefix(rest[at:], s.separator)
		if !isSplit || tool == "" {
			continue
		}

		server, isListed := servers[rest[:at]]
		if isListed && !isKnown {
			isKnown = true
			n.Readings, n.Bare = nil, nil
		}
		n.addReading(cmp.Or(server, s.unescape(rest[:at])), s.unescape(tool))
		if isListed || !isKnown {
			n.Bare = append(n.Bare, s.unescape(tool))
		}
	}
	return isKnown
}

func (n *Name) addReading(server, tool string) {
	n.Readings = append(n.Readings, slices.Compact([]string{Join(server, tool), prefix + server + separator + tool})...)
}

// findStandard returns [Name.Standard]. If several known servers fit, it takes the one with the longest name.
func (s *style) findStandard(spelling string, servers map[string]string) string {
	rest := strings.TrimPrefix(spelling, s.prefix)
	for at := len(rest) - 1; at > 0; at-- {
		tool, isSplit := strings.CutPrefix(rest[at:], s.separator)
		if server, isListed := servers[rest[:at]]; isSplit && isListed {
			return standardize(server, s.unescape(tool))
		}
	}

	if s.prefix != prefix {
		return ""
	}
	return notWordOrDash.ReplaceAllString(spelling, "_")
}

// FindEquivalent returns the tool's name as a pattern spells it, if the CLI would send that name as this one. A pattern
// with a * counts only for the tool's known server, because it would also fit the tools of others.
func (n *Name) FindEquivalent(pattern string) (string, bool) {
	server, _ := split(n.Standard)
	for _, name := range respellAll(n.Readings, pattern) {
		other, _ := split(name)
		isCertain := name == pattern || (server != "" && Fold(other) == Fold(server))
		isSpelledAlike := Spell(n.CLI, name) == n.Spelling || (n.CLI == agents.Qwen && hashAsQwen(name) == n.Spelling)
		if isCertain && isSpelledAlike {
			return name, true
		}
	}
	return "", false
}

// FindReadings returns the names with a server that the tool may have and that a pattern matches, as the pattern spells
// them. The CLI's spelling is one of them.
func (n *Name) FindReadings(pattern string) []string {
	found := respellAll(n.Readings, pattern)
	if len(n.Readings) > 0 && effect.ToolMatches(pattern, n.Spelling) {
		found = append(found, n.Spelling)
	}
	return found
}

// FindBare is [Name.FindReadings] for the names without a server.
func (n *Name) FindBare(pattern string) []string {
	if strings.HasPrefix(strings.ToLower(pattern), prefix) {
		return nil
	}
	return respellAll(n.Bare, pattern)
}

// Fold returns a name in lower case, with _ for each character that some CLI replaces. It has a byte for each rune.
func Fold(name string) string { return strings.ToLower(notWord.ReplaceAllString(name, "_")) }

// respellAll returns the names that a pattern may match if case and punctuation are ignored, as it spells them.
func respellAll(names []string, pattern string) (found []string) {
	written, isWildcard := strings.CutSuffix(pattern, "*")
	wanted := Fold(written)

	for _, name := range names {
		head, tail, hasGap := strings.Cut(name, gap)
		endsInGap := hasGap && strings.HasPrefix(wanted, Fold(head))

		switch {
		case isWildcard && strings.HasPrefix(Fold(head), wanted):
			found = append(found, written+string([]rune(name)[len(wanted):]))
		case isWildcard && endsInGap:
			found = append(found, written+gap+tail)
		case Fold(name) == wanted, endsInGap && strings.HasSuffix(wanted, Fold(tail)):
			found = append(found, written)
		}
	}
	return found
}
