// Package label assigns labels to the files, hosts and branches that a call affects.
//
// Targets are resolved before matching, so equivalent spellings receive the same labels. Matching is case-insensitive,
// and every matching label applies independently. If a call has too many targets to match, the remainder receive all
// labels. See docs/agents/constitution.md for the pattern syntax.
package label

import (
	"maps"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/disk"
	"github.com/bizra/bizra/guard/internal/address"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
)

const (
	workMax    = 64 << 20 // of one call: the bytes of its resolved targets, counted once for each pattern
	targetCost = 32       // bytes that each target counts beside its own
)

// Matcher labels the targets of one call. It must not be used concurrently.
type Matcher struct {
	labels   []label
	all      effect.Labels
	patterns int // of all labels
	work     int
	anchored bool // a pattern depends on where a working tree begins

	namesFiles bool // a pattern is more than a word

	places *paths.Map
	disk   *disk.Disk
	repos  *disk.Disk // for finding working trees, which only some patterns need

	reads, guesses *disk.Disk // see searchDisk

	trees map[string]string        // working trees by directory
	texts map[string]effect.Labels // many effects of a command have the same text
	files map[File]effect.Labels

	unsearched map[File]bool // see IsUnsearched
	cut        bool          // a limit has ended a search for the current file
}

type label struct {
	name     effect.Labels
	patterns []pattern
}

// New returns a matcher for the patterns of each label. The disk may be nil.
func New(labels map[string][]string, places *paths.Map, d *disk.Disk) *Matcher {
	matcher := &Matcher{
		places: places,
		disk:   d.Fresh(),
		repos:  d.Fresh(),
		trees:  map[string]string{},
		texts:  map[string]effect.Labels{},
		files:  map[File]effect.Labels{},

		unsearched: map[File]bool{},

		reads:   d.Fresh(),
		guesses: d.Fresh(),
	}

	for _, name := range slices.Sorted(maps.Keys(labels)) {
		patterns := compileAll(labels[name], places, d.Fresh())
		if len(patterns) == 0 {
			continue
		}

		matcher.labels = append(matcher.labels, label{effect.Labels(name), patterns})
		matcher.all = matcher.all.Union(effect.Labels(name))
		matcher.patterns += len(labels[name])
		matcher.namesFiles = matcher.namesFiles || strings.ContainsAny(strings.Join(labels[name], ""), "/.*?[")
		matcher.anchored = matcher.anchored || slices.ContainsFunc(patterns, func(p pattern) bool { return p.anchored })
	}
	return matcher
}

// All returns every label that has a pattern.
func (m *Matcher) All() effect.Labels { return m.all }

// labelsWith returns the labels that have a matching pattern.
func (m *Matcher) labelsWith(matches func(pattern) bool) (labels effect.Labels) {
	for _, l := range m.labels {
		if slices.ContainsFunc(l.patterns, matches) {
			labels = labels.Union(l.name)
		}
	}
	return labels
}

// exceedsLimit counts the work of matching a target of this size, and reports whether the call is beyond its limit.
func (m *Matcher) exceedsLimit(bytes int) bool {
	m.work += (targetCost + bytes) * m.patterns
	return m.work > workMax
}

// Branch returns the labels of a branch. A pattern must match its whole name: main is not fix/main-menu.
func (m *Matcher) Branch(name string) effect.Labels {
	if m.exceedsLimit(len(name)) {
		return m.all
	}

	name = strings.ToLower(name)
	return m.labelsWith(func(p pattern) bool { return p.matchesName(name) || p.matchesName("refs/heads/"+name) })
}

// Address returns the labels of an address. A pattern with a slash is matched with its host and path, others only
// with the host.
func (m *Matcher) Address(text string) effect.Labels {
	if m.exceedsLimit(len(text)) {
		return m.all
	}

	// Browsers read a backslash as a slash and curl does not, so they may reach different hosts.
	text = mark.Readable(text)
	labels := m.labelsOfAddress(text)
	if strings.Contains(text, `\`) {
		labels = labels.Union(m.labelsOfAddress(strings.ReplaceAll(text, `\`, "/")))
	}
	return labels
}

// labelsOfAddress returns the labels of one reading of an address.
func (m *Matcher) labelsOfAddress(text string) effect.Labels {
	host, file := address.Split(text)
	location := host + strings.TrimSuffix(strings.ToLower(file), ".git")

	return m.Text(host).Union(m.labelsWith(func(p pattern) bool {
		return p.location != "" && (paths.Glob(p.location, location) || paths.Glob(p.location+"/*", location))
	}))
}

// Text returns the labels of a text in which the guard cannot tell the target from the rest, such as a command for a
// cloud. A pattern may match the text, or one of its paths, hosts, names or words.
func (m *Matcher) Text(text string) effect.Labels {
	labels, known := m.texts[text]
	if known || text == "" || len(m.labels) == 0 {
		return labels
	}

	lower := strings.ToLower(mark.Readable(text))
	names := namesIn(lower)
	labels = m.labelsWith(func(p pattern) bool {
		// A fast check comes first, because there may be thousands of names.
		possible := p.hasClass || paths.Glob("*"+p.text+"*", lower)
		return possible && slices.ContainsFunc(names, p.matchesName)
	})

	m.texts[text] = labels
	return labels
}

func namesIn(text string) []string {
	isSeparator := func(r rune) bool { return strings.ContainsRune("/:@=,;&?#|'\"`()[]{}<>", r) }

	names := append(wordsIn(text), text)
	for field := range strings.FieldsSeq(text) {
		names = append(names, field)
		for name := range strings.FieldsFuncSeq(field, isSeparator) {
			name = strings.TrimRight(name, ".") // example.com. is example.com
			names = append(names, name)
			if len(name) > 2 && name[0] == '-' { // mysql -hdb1
				names = append(names, name[2:])
			}
		}
	}
	return names
}

func wordsIn(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') })
}

// matchesName reports whether the pattern matches a whole name. A domain also matches its subdomains.
func (p pattern) matchesName(name string) bool {
	matches := paths.Glob(p.text, name)
	if !matches && p.hasClass {
		matches = doublestar.MatchUnvalidated(disk.EscapeBraces(p.text), name)
	}
	if !matches && strings.Contains(p.text, ".") {
		matches = strings.HasSuffix(name, "."+p.text)
	}
	return matches && !slices.ContainsFunc(p.exceptions, func(e pattern) bool { return e.matchesName(name) })
}
