// Package origin tracks whether a tool call's targets came from the user, the local machine, or untrusted input.
//
// A [Memory] stores keyed hashes of the addresses, words and word pairs in one conversation's prompts and results.
// [Memory.Rate] then classifies a call's targets as signal or noise. Time and memory are bounded for any input. If a
// limit causes untrusted input to be skipped, unknown targets are treated as noise, so padding does not help an
// attacker.
//
// The package performs no I/O and makes no decisions. It does not detect attacks, and an attacker who knows its rules
// can evade them; see docs/agents/prompt-injection.md.
package origin

import (
	"slices"
	"strings"
)

// Provenance says where a conversation has seen a target. If it has several, the lowest counts.
type Provenance uint8

// The origins. Each is one bit.
const (
	Person Provenance = 1 << iota // a prompt, or a call that a person approved
	Local                         // the result of a file tool or a local command, before any outside text
	Field                         // a short JSON key or value in an outside result
	Prose                         // the rest of an outside result, or output that nobody vouches for

	// Exposed is a local result that may repeat a stranger's text: one of git, which shows other people's branches, or
	// one after outside text, which may have been saved or checked out. It ranks below Prose, whichever came first.
	Exposed

	// These are no origins, and [newOrigins] decides what they mean.
	written // the agent has put the address into a call that may store it
	printed // the address is in output that nobody vouches for

	Nowhere Provenance = 0
)

// Kind is a kind of target.
type Kind uint8

// The kinds of targets.
const (
	Address Kind = iota // a mail address, a public host or an account number that a call acts on
	Name                // another short argument of a tool that acts
	Link                // a host that a call connects to, without an effect that names it
	Unrated             // replaces the targets of a call that are beyond the limits
)

// Target is something that a call acts on or opens.
type Target struct {
	Kind       Kind
	Text       string // from the call itself, never from a result; it may have a secret
	Provenance Provenance
	Source     string // for [Prose]: the first call whose result had it; may be ""

	link string // without its scheme; "" if the call sends more than the link
}

// Rating is the result of [Memory.Rate].
type Rating struct {
	Signal     int
	Noise      []Target
	Incomplete bool   // the conversation has read outside text that its memory lacks
	Alarm      string // see [Observation.Alarm]
}

// SuffixList knows the domains under which anybody can register a name, such as co.uk and github.io.
// golang.org/x/net/publicsuffix implements it, but links net/http, which the guard does not need.
type SuffixList interface {
	PublicSuffix(domain string) string
}

// Rate looks up the result of [Call.Targets]. Before the first outside result, only a call with noise is rated.
func (m *Memory) Rate(targets []Target, suffixes SuffixList) Rating {
	head := m.head()
	rating := Rating{Incomplete: head.Incomplete, Alarm: head.Alarm}
	if !head.ReadOutside && !head.ReadPrinted {
		return rating
	}

	for _, target := range targets {
		found := m.lookUp(target, suffixes)
		target.Provenance = found.origins & -found.origins // the lowest bit
		if !m.isNoise(target, head) {
			rating.Signal++
			continue
		}

		if target.Provenance == Prose {
			target.Source = string(m.part(firstSourcePart + int(found.source)))
		}
		rating.Noise = append(rating.Noise, target)
	}

	if !head.ReadOutside && len(rating.Noise) == 0 {
		rating.Signal = 0
	}
	return rating
}

func (m *Memory) isNoise(target Target, head head) bool {
	switch target.Provenance {
	case Prose:
		// Following a link is ordinary reading. A link that the agent has changed may carry data.
		return target.Kind != Link || !m.hasLink(target.link)
	case Exposed:
		// The prose that would outrank it may be among the text that is lost.
		return head.Incomplete
	case Nowhere:
		// An attacker can spell an address out. But without prompts, the person's addresses are unknown too.
		maySpellOut := target.Kind == Address && head.Prompted && head.ReadOutside
		return maySpellOut || target.Kind == Unrated || head.Incomplete
	default:
		return false
	}
}

func (m *Memory) hasLink(link string) bool {
	return m.findPhrase(link).origins&Prose != 0 || m.find(m.key.hashLink(link)).origins != Nowhere
}

func (m *Memory) lookUp(target Target, suffixes SuffixList) entry {
	found := m.find(m.key.hashTarget(target))
	switch {
	case found.origins != Nowhere, target.Kind == Unrated:
		return found
	case target.Kind == Name:
		return m.findPhrase(target.Text)
	}
	return m.findOwner(target.Text, suffixes)
}

// findOwner returns the nearest known parent domain of a host, if that is from prose: whoever owns a domain receives
// the requests to all its subdomains. Trust is not inherited, because a trusted domain may rent subdomains out.
func (m *Memory) findOwner(host string, suffixes SuffixList) entry {
	const domainBytesMax = 253
	if strings.Contains(host, "@") {
		return entry{}
	}

	parent := host[max(len(host)-domainBytesMax, 0):]
	suffix := suffixes.PublicSuffix(parent)
	for {
		_, parent, _ = strings.Cut(parent, ".")
		if len(parent) <= len(suffix) {
			return entry{}
		}

		switch found := m.find(m.key.hash(ofAddress, parent)); found.origins & -found.origins {
		case Nowhere:
		case Prose:
			return found
		default:
			return entry{}
		}
	}
}

// findPhrase returns the origins that have each pair of neighboring words in a text, or its only word.
func (m *Memory) findPhrase(text string) entry {
	all := slices.Collect(words(text))
	if len(all) < 2 {
		return m.find(m.key.hash(ofWords, strings.Join(all, "")))
	}

	found := entry{origins: ^Nowhere}
	for i := 1; i < len(all) && found.origins != Nowhere; i++ {
		pair := m.find(m.key.hash(ofWords, all[i-1], all[i]))
		found.origins &= pair.origins
		found.source = max(found.source, pair.source)
	}
	return found
}
