package secret

import (
	"math"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/pelletier/go-toml/v2"
	"github.com/zricethezav/gitleaks/v8/config"

	"github.com/bizra/bizra/guard/internal/match"
)

// This file applies the rules of gitleaks. Its own detector compiles all rules at the start, and runs a rule over the
// whole text. Here a rule is compiled when its keyword first occurs, and runs only at that place.

// unusedRules are left out, as are the rules for clients' ids and those that depend on the name of a file.
var unusedRules = []string{
	// These match any value in some position, and so would stop ordinary work.
	"generic-api-key", "curl-auth-header", "curl-auth-user",
	// Our own search finds these in more forms, and knows their samples.
	"private-key", "jwt",
	// These are meant to be published in web pages.
	"lob-pub-api-key", "mailgun-pub-key", "mapbox-api-token", "new-relic-browser-api-token",
}

// floatingRules have a match that does not begin with their keyword. TestGitleaks_EveryRuleMatches fails if one is
// missing.
var floatingRules = []string{
	"airtable-personnal-access-token",
	"azure-ad-client-secret", "facebook-access-token", "hashicorp-tf-api-token", "lob-api-key", "maxmind-license-key",
	"microsoft-teams-webhook", "new-relic-insert-key", "new-relic-user-api-key", "openai-api-key",
	"sidekiq-sensitive-url", "typeform-api-token",
}

// Parts that the expressions of gitleaks share.
const (
	anyName      = `[\w.-]{0,50}?`            // before a vendor's name; it is slow, and decides nothing
	endInCode    = `(?:[\x60'"\s;]|\\[nr]|$)` // after a value
	endInAnyText = `(?:[^\w+/=-]|$)`          // replaces it: a value may also end at a comma, a bracket or a tag
)

const (
	tokenBytesMin = 14   // no rule matches a shorter value
	matchBytesMax = 1024 // what a rule sees after its keyword
	floatBytesMax = 256  // what a floating rule sees on each side of its keyword
)

// rule is a rule of gitleaks. The exported fields come from its configuration.
type rule struct {
	ID, Regex, Path string
	Keywords        []string
	Entropy         float64
	SecretGroup     int
	Allowlists      []struct{ Regexes []string }

	byName   bool // it knows a value by the name before it, such as DATADOG_KEY
	floating bool

	compileOnce sync.Once
	pattern     *regexp.Regexp
	allowed     []*regexp.Regexp
}

// GitleaksRules returns the configuration of gitleaks from which the rules are read.
func GitleaksRules() string { return config.DefaultConfig }

func readRules() []*rule {
	var file struct{ Rules []*rule }
	if err := toml.Unmarshal([]byte(GitleaksRules()), &file); err != nil {
		panic(err) // the text is a part of the program
	}

	for _, r := range file.Rules {
		r.byName = strings.Contains(r.Regex, anyName)
		r.floating = slices.Contains(floatingRules, r.ID)
	}

	return slices.DeleteFunc(file.Rules, func(r *rule) bool {
		return r.Path != "" || strings.HasSuffix(r.ID, "-client-id") || slices.Contains(unusedRules, r.ID)
	})
}

func (r *rule) compile() {
	source := strings.ReplaceAll(r.Regex, anyName, "")
	source = strings.ReplaceAll(source, endInCode, endInAnyText)
	if !r.floating {
		source = "^(?:" + source + ")"
	}
	r.pattern = regexp.MustCompile(source)

	for _, list := range r.Allowlists {
		for _, allowed := range list.Regexes {
			r.allowed = append(r.allowed, regexp.MustCompile(allowed))
		}
	}
}

// trigram has the low five bits of three bytes. They are the same for both cases of a letter.
type trigram uint16

const trigrams = 1 << 15

func (t trigram) push(c byte) trigram { return (t<<5 | trigram(c&31)) % trigrams }

type keyword struct {
	text string
	rule *rule
}

// ruleIndex has the keywords of the rules by their first three bytes.
type ruleIndex struct {
	buckets  [trigrams]uint16 // positions in keywords; the first list there is empty
	keywords [][]keyword
}

var gitleaksRules = sync.OnceValue(func() *ruleIndex { return indexRules(readRules()) })

func indexRules(rules []*rule) *ruleIndex {
	index := &ruleIndex{keywords: make([][]keyword, 1)}
	for _, r := range rules {
		for _, text := range r.Keywords {
			index.add(keyword{text, r})
		}
	}
	return index
}

// add puts a keyword into the bucket of its trigram. One with only two bytes goes into a bucket for each third byte.
func (x *ruleIndex) add(word keyword) {
	for third := range byte(32) {
		if len(word.text) == 2 || word.text[2]&31 == third {
			start := trigram(0).push(word.text[0]).push(word.text[1]).push(third)
			if x.buckets[start] == 0 {
				x.buckets[start] = uint16(len(x.keywords)) //nolint:gosec // at most one for each trigram
				x.keywords = append(x.keywords, nil)
			}
			bucket := x.buckets[start]
			x.keywords[bucket] = append(x.keywords[bucket], word)
		}
	}
}

// next returns the first position from a given one on where a keyword may begin, or the length of the text.
// Inlined, the loop would run out of registers.
//
//go:noinline
func (x *ruleIndex) next(text string, from int) (int, []keyword) {
	var recent uint64 // five bits of each byte; it ends with the last [trigram]
	rest := text[from:]
	for i := range len(rest) {
		recent = recent<<5 | uint64(rest[i]&31)
		if x.buckets[recent%trigrams] != 0 && i >= 2 {
			return from + i - 2, x.keywords[x.buckets[recent%trigrams]]
		}
	}
	return len(text), nil
}

// find returns the matches of all rules. They may overlap.
func (x *ruleIndex) find(text string) (found []Match) {
	searched := map[*rule]int{} // keywords before this position need no further search

	at, candidates := x.next(text, 0)
	for at < len(text) && len(found) < hitsMax {
		for _, word := range candidates {
			occurs := strings.EqualFold(text[at:min(len(text), at+len(word.text))], word.text)
			if occurs && at >= searched[word.rule] && word.mayMatch(text, at) {
				matches, end := word.rule.search(text, at)
				found = append(found, matches...)
				searched[word.rule] = end
			}
		}
		at, candidates = x.next(text, at+1)
	}
	return found
}

// mayMatch is a quick test of a keyword's place. Keywords such as "sk" and "test_" are everywhere in code.
func (k keyword) mayMatch(text string, at int) bool {
	switch {
	case k.rule.floating:
		return hasRandomToken(text[max(0, at-nameBytesMax):min(len(text), at+2*nameBytesMax)])
	case k.rule.byName:
		// A value must follow. If a name repeats the keyword, one search from the last of them is enough.
		rest := text[at+len(k.text) : min(len(text), at+2*nameBytesMax)]
		operator := strings.IndexAny(rest, "=>:|,")
		if operator < 0 || strings.Contains(strings.ToLower(rest[:operator]), k.text) {
			return false
		}
		value := strings.TrimLeft(rest[operator:], "=>:|, \t\r\n\"'`")
		return hasToken(value[:min(len(value), tokenBytesMin)])
	}

	beginsWord := at == 0 || !isLetterOrDigit(text[at-1])
	return beginsWord && hasToken(text[at:min(len(text), at+tokenBytesMin)])
}

// search applies the rule at a keyword. The search also covers the keywords before end.
func (r *rule) search(text string, at int) (found []Match, end int) {
	r.compileOnce.Do(r.compile)

	from := at
	to := at + matchBytesMax
	if r.floating {
		from = max(0, at-floatBytesMax)
		end = to - floatBytesMax
	}

	for _, groups := range r.pattern.FindAllStringSubmatchIndex(text[from:min(len(text), to)], -1) {
		start, stop := r.valueOf(groups)
		m := Match{Start: from + start, End: from + stop, Kind: r.ID}
		if r.accepts(text, m) {
			m.End = endOfRun(text, m.End, "_+/=-") // some rules match only the beginning of a value
			found = append(found, m)
			end = max(end, m.End)
		}
	}
	return found, end
}

// valueOf returns the part of a match that is the credential. Some rules have groups only for pieces of it.
func (r *rule) valueOf(groups []int) (start, end int) {
	for i := 2 * max(r.SecretGroup, 1); i < len(groups); i += 2 {
		isPiece := r.pattern.SubexpNames()[i/2] != "" || groups[i+1]-groups[i] < tokenBytesMin
		if !isPiece {
			return groups[i], groups[i+1]
		}
	}
	return groups[0], groups[1]
}

// accepts reports whether a match is a credential, and not a sample, a name, a digest or a piece of data.
func (r *rule) accepts(text string, m Match) bool {
	value := text[m.Start:m.End]
	if entropy(value) <= r.Entropy || isSample(value) || isInsideData(text, m) || identifier().MatchString(value) {
		return false
	}
	if slices.ContainsFunc(r.allowed, func(allowed *regexp.Regexp) bool { return allowed.MatchString(value) }) {
		return false
	}

	// A vendor's name alone does not make a digest or an id secret: an agent may be named "sentry".
	if strings.Trim(value, "0123456789abcdef-") == "" {
		return namesCredential(text[max(0, m.Start-nameBytesMax):m.Start])
	}
	if r.byName {
		return strings.ContainsAny(value, digits) || looksRandom(value) // otherwise it is the name of a variable
	}

	// A hash or a signature in base64 can begin like a key. Then it goes on where the key would end.
	goesOn := m.End < len(text) && base64Bytes[text[m.End]]
	return !goesOn || strings.ContainsAny(value, "_-.") || !isPaddedBase64(text, m.Start)
}

// identifier matches a name of several words. Otherwise s.ReadUint16LengthPrefixed would be a token of Vault.
var identifier = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[a-z]*\d?\.?(?:[A-Z_-]{1,4}[a-z]{3,14}\d{0,3}){2,}$`)
})

// namesCredential reports whether the last name in a text is one for a credential.
func namesCredential(text string) bool {
	name := nameBefore(strings.TrimRight(text, " \t\n\"'`=:>,|?]"))
	return (IsCredentialName(name) || strings.Contains(name, "key")) && !strings.Contains(name, "pub")
}

// isSample looks only for long words, because a long random value has a short one by chance.
func isSample(value string) bool {
	return match.Contains(strings.ToLower(value), "example", "xxxxx", "123456", "abcdef", "000000", "your_", "your-",
		"_your", "dummy", "_fake", "-fake", "placeholder", "redacted", "sample", "changeme")
}

// entropy returns the Shannon entropy of a text, in bits for each byte.
func entropy(text string) (bits float64) {
	var counts [256]int
	for i := range len(text) {
		counts[text[i]]++
	}

	for _, count := range counts {
		if count > 0 {
			share := float64(count) / float64(len(text))
			bits -= share * math.Log2(share)
		}
	}
	return bits
}

// hasToken reports whether a text has a word that is long enough for a credential.
func hasToken(text string) bool {
	start, _ := tokenBytes.nextRun(text, 0, tokenBytesMin)
	return start < len(text)
}

func hasRandomToken(text string) bool {
	var start, end int
	for end < len(text) {
		start, end = tokenBytes.nextRun(text, end, tokenBytesMin)
		if word := text[start:end]; strings.ContainsAny(word, digits) || mixesCases(word) {
			return true
		}
	}
	return false
}
