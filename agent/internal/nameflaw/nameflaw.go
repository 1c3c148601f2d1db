// Package nameflaw finds the mistakes that keep a name in a rule from ever matching, such as typographic quotes. It
// looks at one name at a time; package lint also compares the names of a policy with each other.
package nameflaw

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/bizra/bizra/governance/effect"
)

// Flaw is a mistake that no real name of some kind has.
type Flaw struct {
	pattern *regexp.Regexp
	reason  string
}

// AdviceList says how to write several names.
const AdviceList = "write several names as a list, as in [a, b]"

// The flaws of each kind of name.
//
//nolint:gochecknoglobals // constant
var (
	separator = Flaw{regexp.MustCompile(`[|,;]| [&+/] |&&`), "it has a separator; " + AdviceList}
	padding   = Flaw{regexp.MustCompile(`^ | $`), "it begins or ends with a space"}
	quoting   = Flaw{regexp.MustCompile("^['\"`]|['\"`]$|^<.*>$"), "its quotes or brackets are part of the name"}
	wildcard  = Flaw{regexp.MustCompile(`\*`), "a condition has no wildcards; use startsWith()"}
	regex     = Flaw{
		regexp.MustCompile(`[()\[\]{}?\\^]|\$$|[_:]\.\*$|^\.\*$`),
		"it is not a regular expression or a glob; only a * at the end is special",
	}

	Tool = []Flaw{
		separator, padding, quoting, regex,
		{regexp.MustCompile(`^!`), "to exempt a tool, use unless_tool"},
		{regexp.MustCompile(`[.:]$`), "it ends with punctuation"},
		{regexp.MustCompile(`^mcp__[^_*]+(_[^_*]+)*(__)?$`), "it names only a server; write mcp__SERVER__*"},
	}
	Who = []Flaw{
		separator, regex,
		{regexp.MustCompile(`^agent:.*:| (agent|owner|team):| unattended$`), "it has a second name; " + AdviceList},
		{regexp.MustCompile("^\\w+:['\"`!<]"), "its quotes or punctuation are part of the name"},
	}
	Argument      = []Flaw{separator, padding, quoting}
	ArgumentField = []Flaw{
		{regexp.MustCompile(`^args[.\[]|\(.*\)$|\*`), "write the plain name of one argument, such as amount"},
	}
	Literal = []Flaw{wildcard, {regexp.MustCompile(`^$`), "it is empty"}}
	Part    = []Flaw{separator, wildcard}
	Program = []Flaw{separator, padding, {regexp.MustCompile(`/| -`), "programs has no directories or options"}}
	label   = []Flaw{
		padding,
		{regexp.MustCompile(`\|`), "it has a separator; " + AdviceList},
		{regexp.MustCompile(`\{.*,.*\}`), "braces are not expanded; " + AdviceList},
		{regexp.MustCompile(`^!?[\p{Pi}\p{Pf}„‚]|[\p{Pi}\p{Pf}]$`), "it is in typographic quotes; use plain ones"},
		{regexp.MustCompile(`^\^`), "it is a glob, not a regular expression"},
	}
)

// Find returns why a name can never match, or "". It always checks the characters, and then the given flaws.
func Find(name string, flaws ...[]Flaw) string {
	if mixedScripts.MatchString(name) {
		return fmt.Sprintf("it mixes Latin letters with lookalikes, as in %+q; type it again", name)
	}
	return cmp.Or(
		findInvisible(name),
		findTypographic(name),
		matchFlaws(name, slices.Concat(flaws...)),
	)
}

// FindInPattern is [Find] for the pattern of a label.
func FindInPattern(pattern string) string {
	// The names of files and directories do have dashes and apostrophes, as in "Ada’s notes".
	if strings.ContainsAny(pattern, "/ ") {
		return cmp.Or(findInvisible(pattern), matchFlaws(pattern, label))
	}
	return Find(pattern, label)
}

func matchFlaws(name string, flaws []Flaw) string {
	for _, one := range flaws {
		if one.pattern.MatchString(name) {
			return one.reason
		}
	}
	return ""
}

var (
	// mixedScripts matches a Cyrillic letter or an omicron next to a Latin one.
	mixedScripts = regexp.MustCompile(`[A-Za-z][\p{Cyrillic}οΟ]|[\p{Cyrillic}οΟ][A-Za-z]`)

	// substitutes matches what editors and input methods put in place of ASCII: quotes, dashes, ligatures, and
	// fullwidth and mathematical forms.
	substitutes = regexp.MustCompile(`[\p{Pi}\p{Pf}\p{Pd}„‚′″´ʼ−…∗•、。「」` +
		`\x{FB00}-\x{FB06}\x{FF01}-\x{FF5E}\x{1D400}-\x{1D7FF}\x{FFFD}]`)
)

func findInvisible(name string) string {
	for _, r := range name {
		if r != ' ' && (effect.VisibleName(string(r)) == "" || unicode.Is(unicode.Cf, r)) {
			return fmt.Sprintf("it has the invisible character %U; type it again", r)
		}
	}
	return ""
}

func findTypographic(name string) string {
	for _, r := range name {
		if r > unicode.MaxASCII && substitutes.MatchString(string(r)) {
			return fmt.Sprintf("it has the typographic character %#U; type it again in a plain-text editor", r)
		}
	}
	return ""
}
