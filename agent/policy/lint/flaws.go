package lint

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"unicode"

	"github.com/bizra/bizra/governance/effect"
)

// flaw is a mistake that no real name of some kind has.
type flaw struct {
	pattern *regexp.Regexp
	reason  string
}

const adviceList = "write several names as a list, as in [a, b]"

// The flaws of each kind of name.
var (
	separator = flaw{regexp.MustCompile(`[|,;]| [&+/] |&&`), "it has a separator; " + adviceList}
	padding   = flaw{regexp.MustCompile(`^ | $`), "it begins or ends with a space"}
	quoting   = flaw{regexp.MustCompile("^['\"`]|['\"`]$|^<.*>$"), "its quotes or brackets are part of the name"}
	wildcard  = flaw{regexp.MustCompile(`\*`), "a condition has no wildcards; use startsWith()"}
	regex     = flaw{
		regexp.MustCompile(`[()\[\]{}?\\^]|\$$|[_:]\.\*$|^\.\*$`),
		"it is not a regular expression or a glob; only a * at the end is special",
	}

	toolFlaws = []flaw{
		separator, padding, quoting, regex,
		{regexp.MustCompile(`^!`), "to exempt a tool, use unless_tool"},
		{regexp.MustCompile(`[.:]$`), "it ends with punctuation"},
		{regexp.MustCompile(`^mcp__[^_*]+(_[^_*]+)*(__)?$`), "it names only a server; write mcp__SERVER__*"},
	}
	whoFlaws = []flaw{
		separator, regex,
		{regexp.MustCompile(`^agent:.*:| (agent|owner|team):| unattended$`), "it has a second name; " + adviceList},
		{regexp.MustCompile("^\\w+:['\"`!<]"), "its quotes or punctuation are part of the name"},
	}
	argumentFlaws      = []flaw{separator, padding, quoting}
	argumentFieldFlaws = []flaw{
		{regexp.MustCompile(`^args[.\[]|\(.*\)$|\*`), "write the plain name of one argument, such as amount"},
	}
	literalFlaws = []flaw{wildcard, {regexp.MustCompile(`^$`), "it is empty"}}
	partFlaws    = []flaw{separator, wildcard}
	programFlaws = []flaw{separator, padding, {regexp.MustCompile(`/| -`), "programs has no directories or options"}}
	labelFlaws   = []flaw{
		padding,
		{regexp.MustCompile(`\|`), "it has a separator; " + adviceList},
		{regexp.MustCompile(`\{.*,.*\}`), "braces are not expanded; " + adviceList},
		{regexp.MustCompile(`^!?[\p{Pi}\p{Pf}„‚]|[\p{Pi}\p{Pf}]$`), "it is in typographic quotes; use plain ones"},
		{regexp.MustCompile(`^\^`), "it is a glob, not a regular expression"},
	}
)

// findFlaw returns why a name can never match, or "". It always checks the characters, and then the given flaws.
func findFlaw(name string, flaws ...[]flaw) string {
	if mixedScripts.MatchString(name) {
		return fmt.Sprintf("it mixes Latin letters with lookalikes, as in %+q; type it again", name)
	}
	return cmp.Or(
		findInvisible(name),
		findTypographic(name),
		matchFlaws(name, slices.Concat(flaws...)),
	)
}

func matchFlaws(name string, flaws []flaw) string {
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
	substitutes = regexp.MustCompile(`[\p{Pi}\p{Pf}\p{Pd}„‚′″´ʼ−…∗•、。「」ﬀ-ﬆ！-～\x{1D400}-\x{1D7FF}\x{FFFD}]`)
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
