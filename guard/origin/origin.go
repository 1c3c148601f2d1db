// Package origin finds out where the targets of a tool call come from: the person, this machine, or a stranger's text.
//
// A [Memory] learns the prompts and results of one conversation, and keeps keyed hashes of their addresses, words and
// pairs of words. [Memory.Rate] then divides a call's targets into signal and noise. Time and memory are bounded for
// any input. If a limit hides outside text, unknown targets become noise, so padding gains an attacker nothing.
//
// The package does no I/O and decides nothing. It does not recognize attacks, and one who knows its rules can get past
// them: see docs/guides/snr.md.
package origin

import (
	"slices"
	"strings"
)

// Origin says where a conversation has seen a target. If it has several, the lowest counts.
type Origin uint8

// The origins. Each is one bit.
const (
	Person Origin = 1 << iota // a prompt, or a call that a person approved
	Local                     // the result of a file tool or a local command
	Field                     // a short JSON key or value in an outside result
	Prose                     // the rest of an outside result

	// copied is no origin. It marks an address that the agent has put into a local call, and so perhaps into a file.
	copied

	Nowhere Origin = 0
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
	Kind   Kind
	Text   string // from the call itself, never from a result; it may have a secret
	Origin Origin
	Source string // for [Prose]: the first call whose result had it; may be ""

	link string // without its scheme; "" if the call sends more than the link
}

// Rating is the result of [Memory.Rate].
type Rating struct {
	Signal     int
	Noise      []Target
	Incomplete bool   // the conversation has read more outside text than it can remember
	Alarm      string // see [Observation.Alarm]
}

// Rate looks up the result of [Call.Targets]. Nothing is rated before the first outside result.
func (m *Memory) Rate(targets []Target) Rating {
	head := m.head()
	rating := Rating{Incomplete: head.Incomplete, Alarm: head.Alarm}
	if !head.ReadOutside {
		return rating
	}

	for _, target := range targets {
		found := m.lookUp(target)
		target.Origin = found.origins & -found.origins // the lowest bit
		if !m.isNoise(target, head) {
			rating.Signal++
			continue
		}

		if target.Origin == Prose {
			target.Source = string(m.part(firstSourcePart + int(found.source)))
		}
		rating.Noise = append(rating.Noise, target)
	}
	return rating
}

func (m *Memory) isNoise(target Target, head head) bool {
	switch target.Origin {
	case Prose:
		// Following a link is ordinary reading. A link that the agent has changed may carry data.
		return target.Kind != Link || m.findPhrase(target.link).origins&Prose == 0
	case Nowhere:
		// An attacker can spell an address out. But without prompts, the person's addresses are unknown too.
		return (target.Kind == Address && head.Prompted) || target.Kind == Unrated || head.Incomplete
	default:
		return false
	}
}

func (m *Memory) lookUp(target Target) entry {
	found := m.find(m.key.ofTarget(target))
	if target.Kind == Name && found.origins == Nowhere {
		return m.findPhrase(target.Text)
	}
	return found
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
