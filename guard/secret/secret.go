// Package secret detects credentials and personal identifiers in text.
//
// [Find] recognizes API keys using the gitleaks rules, as well as private keys, JWTs, URLs with passwords, and long
// random values labeled as secrets. It tolerates line numbers, escapes and color codes in tool output, and ignores
// placeholders such as "sk_live_your_key_here" that do not look random. It does not detect plain-word passwords, but
// [Mask] hides them where a password is expected. [HasPersonalID] recognizes valid card, account and personal ID
// numbers. Running time is linear in the input length.
package secret

import (
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/bizra/bizra/guard/internal/match"
)

// Match is a credential in a text.
type Match struct {
	Start, End int
	Kind       string // for display, such as "Stripe key"
}

// keyBytesMax is the longest part of a key that is examined.
const keyBytesMax = 256

// issued lists prefixes of credentials: kind, minimum length after the prefix, prefixes. It adds to the rules of
// gitleaks, which lack some of these vendors, and miss a key that is cut off. Contribute new formats to gitleaks.
const issued = `
Stripe key|14|sk_live_ rk_live_ whsec_
GitHub token|30|ghp_ gho_ ghu_ ghs_ ghr_ github_pat_
GitLab token|18|glpat- gldt- glrt- glcbt- gloas-
Anthropic key|20|sk-ant-
OpenAI key|20|sk-proj- sk-svcacct- sk-admin- sk-
OpenRouter key|20|sk-or-
Slack token|16|xoxb- xoxp- xoxa- xoxr- xoxs- xoxe- xapp-
AWS key|16|AKIA ASIA
Google key|30|AIza GOCSPX- ya29.
npm token|30|npm_
PyPI token|30|pypi-
SendGrid key|30|SG.
Hugging Face token|30|hf_ api_org_
DigitalOcean token|40|dop_v1_ doo_v1_ dor_v1_
Shopify token|30|shpat_ shpss_ shpca_ shppa_
Supabase key|20|sbp_ sb_secret_
Linear key|30|lin_api_ lin_oauth_
Notion token|30|ntn_ secret_
Figma token|30|figd_
Docker token|20|dckr_pat_ dckr_oat_
Vault token|20|hvs. hvb.
Replicate token|30|r8_
Groq key|30|gsk_
HubSpot token|30|pat-na1- pat-eu1-
Mailgun key|30|key-
Render key|20|rnd_
Vercel token|20|vercel_ vcp_ vck_
Fly token|20|fo1_ fm2_
Databricks token|30|dapi
Facebook token|40|EAAC EAAG
Square token|20|sq0csp- sq0atp- EAAA
Resend key|20|re_
PostHog key|30|phx_
Tavily key|20|tvly-
xAI key|30|xai-
Perplexity key|30|pplx-
Fireworks key|20|fw_
NVIDIA key|30|nvapi-
age key|40|AGE-SECRET-KEY-1
Terraform token|30|atlasv1.
Grafana token|30|glsa_ glc_
New Relic key|20|NRAK-
Doppler token|30|dp.pt. dp.st.
Pulumi token|30|pul-
PlanetScale password|30|pscale_pw_ pscale_tkn_
Airtable token|40|patA patB patC
Sentry token|30|sntrys_ sntryu_
Contentful token|30|CFPAT-
Cloudflare token|30|v1.0- cfut_
Postman key|30|PMAK-
Atlassian token|40|ATATT3 ATCTT3
Twilio key|30|SK
region invitation|96|bz1
region access token|40|bizra_
`

type prefix struct {
	kind, text string
	least      int
}

// keyForms says where a credential can begin.
type keyForms struct {
	prefixes [256][]prefix // by their first byte, the longest first
	// allowed is the table of a Shift-And search for four bytes: the one before a beginning, and its first three. Each
	// of the four has 16 bits. Several beginnings share a bit, so the search also finds some bytes that begin nothing.
	allowed [256]uint64
}

// add makes the search find a beginning. One that starts with a letter or digit must start a word.
func (f *keyForms) add(beginning string) {
	word := isLetterOrDigit(beginning[0])

	// Bit 0 is for signs, and bit 1 for hints. Words share the other 14 by their first byte.
	bit := uint64(1)
	if word {
		bit = 4 << (beginning[0] % 14)
	}

	for c := range f.allowed {
		if !word || !isLetterOrDigit(byte(c)) {
			f.allowed[c] |= bit
		}
		for i := range 3 {
			if i >= len(beginning) || beginning[i] == byte(c) {
				f.allowed[c] |= bit << (16 * (i + 1))
			}
		}
	}
}

// addHint makes the search find three bytes in any case, even inside a word.
func (f *keyForms) addHint(hint string) {
	const bit = 2
	for c := range f.allowed {
		f.allowed[c] |= bit
	}
	for _, form := range []string{hint, strings.ToUpper(hint)} {
		for i := range 3 {
			f.allowed[form[i]] |= bit << (16 * (i + 1))
		}
	}
}

// next returns the first position from i on where a credential may begin. It never skips position 0 or the last two
// positions, because the search needs one byte before a position and two after it. Inlined, the loop would run out of
// registers.
//
//go:noinline
func (f *keyForms) next(text string, i int) int {
	if i == 0 {
		return 0
	}

	var state uint64
	for j := i - 1; j < len(text); j++ {
		state = (state<<16 | 0xffff) & f.allowed[text[j]]
		if state>>48 != 0 {
			return j - 2
		}
	}

	return max(i, len(text)-2)
}

var knownForms = sync.OnceValue(func() *keyForms {
	var all keyForms
	for _, beginning := range []string{"eyJ", "://", ":AA"} {
		all.add(beginning)
	}

	for _, hint := range nameHints {
		all.addHint(hint)
	}

	for line := range strings.Lines(issued) {
		f := strings.SplitN(strings.TrimSpace(line), "|", 3)
		if len(f) < 3 {
			continue
		}
		least, _ := strconv.Atoi(f[1]) // the table is a constant
		for _, p := range strings.Fields(f[2]) {
			all.prefixes[p[0]] = append(all.prefixes[p[0]], prefix{f[0], p, least})
			all.add(p)
		}
	}

	for _, list := range all.prefixes {
		slices.SortStableFunc(list, func(a, b prefix) int { return len(b.text) - len(a.text) })
	}
	return &all
})

// candidates finds the places of a text that [ownMatches] must examine. JSON has a colon every few bytes, so "=" and
// ":" count only shortly after one of the [nameHints].
type candidates struct {
	forms    *keyForms
	text     string
	ahead    int // the last result of [keyForms.next]
	namesEnd int // before this position, "=" and ":" count
}

// next returns the first place from a position on. Each call must have a later position than the last result.
func (c *candidates) next(from int) int {
	if c.ahead < from {
		c.ahead = c.forms.next(c.text, from)
	}

	for i := from; i < min(c.ahead, c.namesEnd); i++ {
		if c.text[i] == '=' || c.text[i] == ':' {
			return i
		}
	}

	if beginsWithHint(c.text[c.ahead:]) {
		c.noteHint(c.ahead)
	}
	return c.ahead
}

func (c *candidates) noteHint(at int) { c.namesEnd = at + nameReachBytes + 1 }

// ownMatches returns the matches of the forms in this file. With skipData, it leaves out those that are [isInsideData].
func ownMatches(text string, skipData bool) []Match {
	var found []Match
	known := knownForms()
	places := candidates{forms: known, text: text}
	noTokenBefore := 0
	for i := 0; i < len(text) && len(found) < hitsMax; i++ {
		i = places.next(i)
		if i > 0 && isLetterOrDigit(text[i-1]) && isLetterOrDigit(text[i]) {
			continue
		}

		var m Match
		switch c := text[i]; {
		case c == ':' && strings.HasPrefix(text[i:], "://"):
			m = matchURLPassword(text, i)
		case c == 'e' && i >= noTokenBefore && strings.HasPrefix(text[i:], "eyJ"):
			m, noTokenBefore = matchWebToken(text, i)
		case len(known.prefixes[c]) > 0:
			m = matchIssuedKey(text, i, known.prefixes[c])
		}

		if m.End == 0 && (text[i] == '=' || text[i] == ':') {
			m = matchNamedValue(text, i)
		}
		if m.End > 0 {
			if !skipData || m.Kind == "web token" || !isInsideData(text, m) {
				found = append(found, m)
			}
			i = m.End - 1
			places.noteHint(i) // the match is skipped, and may contain one
		}
	}

	return found
}

func isLetterOrDigit(c byte) bool {
	return c|0x20-'a' < 26 || c-'0' < 10
}

func isLower(c byte) bool { return c >= 'a' && c <= 'z' }
func isUpper(c byte) bool { return c >= 'A' && c <= 'Z' }
func isQuote(c byte) bool { return c == '"' || c == '\'' }

// endOfRun returns the end of a run of letters, digits and the characters in also.
func endOfRun(text string, from int, also string) int {
	for from < len(text) && (isLetterOrDigit(text[from]) || strings.IndexByte(also, text[from]) >= 0) {
		from++
	}
	return from
}

// matchIssuedKey finds a key that begins at a position with one of the prefixes.
func matchIssuedKey(text string, at int, list []prefix) Match {
	const (
		keySigns         = "_./+-"
		extraBytes       = 24 // beyond the shortest key; enough to decide
		shortPrefixBytes = 4
	)

	for i := range list {
		form := &list[i]
		if !strings.HasPrefix(text[at:], form.text) {
			continue
		}

		start := at + len(form.text)
		end := endOfRun(text[:min(len(text), start+form.least+extraBytes)], start, keySigns)
		if !form.fits(text[start:end]) {
			continue
		}

		// An invitation is so long that it may contain a word like "test" by chance.
		if form.kind != "region invitation" && !isVaried(text[start:end], 9) {
			continue
		}
		if len(form.text) > shortPrefixBytes || !isPaddedBase64(text, at) {
			return Match{at, endOfRun(text, end, keySigns), form.kind}
		}
	}
	return Match{}
}

// fits reports whether the text after the prefix has the length and the characters of such a key.
func (p *prefix) fits(body string) bool {
	switch p.kind {
	case "AWS key":
		// It has a fixed length, and a random id can begin like one.
		return endOfRun(body, 0, "") == p.least
	case "Twilio key":
		// Its two letters alone say little.
		hexDigits := len(body) - len(strings.TrimLeft(body, "0123456789abcdef"))
		return hexDigits >= p.least
	}
	return len(body) >= p.least
}

// isPaddedBase64 reports whether a text continues as base64 with padding. Hashes and signatures contain short prefixes
// by chance.
func isPaddedBase64(text string, from int) bool {
	end := endOfRun(text[:min(len(text), from+keyBytesMax)], from, "+/")
	return strings.HasPrefix(text[end:], "=") && (end+1 == len(text) || !isLetterOrDigit(text[end+1]))
}

// matchWebToken finds a signed JSON Web Token. The sample token of most documentation does not count. If there is no
// token, next is where to continue the search: candidates before it end with the same signature.
func matchWebToken(text string, at int) (m Match, next int) {
	end := endOfRun(text, at, "_-.")
	token := strings.TrimRight(text[at:end], ".") // it may end a sentence
	signature := strings.LastIndexByte(token, '.') + 1
	payload := strings.LastIndexByte(token[:max(0, signature-1)], '.') + 1

	const samplePayload = "eyJzdWIiOiIxMjM0NTY3ODkw" // {"sub":"1234567890
	isSigned := payload > 0 && len(token)-signature >= 20 && isVaried(token[signature:], 9)
	if !isSigned || strings.HasPrefix(token[payload:], samplePayload) {
		return Match{}, end
	}

	// With more than three parts, only the last three can be a token.
	if head := strings.LastIndexByte(token[:payload-1], '.') + 1; head > 0 {
		return Match{}, at + head
	}
	return Match{at, end, "web token"}, end
}

// matchURLPassword finds scheme://user:password@host, unless it looks like a sample. at is the index of "://".
func matchURLPassword(text string, at int) Match {
	rest := text[at+3:]
	end := strings.IndexAny(rest, "/ \t\n\"'`<>$({")
	if end < 0 {
		end = len(rest)
	}

	user, host, _ := strings.Cut(rest[:end], "@")
	_, pass, _ := strings.Cut(user, ":")
	if len(pass) < 8 || !strings.Contains(host, ".") || !isVaried(pass, 7) {
		return Match{}
	}

	login := strings.ToLower(pass + "@" + host)
	if match.Contains(login, "localhost", "127.0.0.1", "example", "pass", ".local", ".test", "0.0.0.0") {
		return Match{}
	}

	start := at + 3 + len(user) - len(pass)
	return Match{start, start + len(pass), "password"}
}

// matchNamedValue finds a long random value after a name such as aws_secret_access_key. at is the index of "=" or ":".
func matchNamedValue(text string, at int) Match {
	// A token of Telegram is the number of a bot, a colon, and a key that begins with AA.
	if at > 8 && text[at-1] <= '9' && strings.HasPrefix(text[at:], ":AA") {
		if end := endOfRun(text, at+1, "_-"); end-at > 32 && isVaried(text[at+1:end], 9) {
			return Match{at + 1, end, "Telegram token"}
		}
	}

	if endsSoon(text[at+1 : min(len(text), at+14)]) {
		return Match{}
	}

	name := nameBefore(text[max(0, at-nameReachBytes):at])
	if !namesSecret(name) {
		return Match{}
	}

	start := at + 1
	for start < min(len(text), at+8) && strings.IndexByte(" \"'=", text[start]) >= 0 {
		start++
	}

	// A password in quotes may be shorter than other values, and may have any characters.
	const quotedBytesMin, valueBytesMin = 12, 32
	size := strings.IndexAny(text[start:min(len(text), start+valueBytesMin)], "\"'\n")
	isShortString := size >= quotedBytesMin && isQuoted(text, start, start+size)
	if isShortString && strings.Contains(name, "passw") && looksRandom(text[start:start+size]) {
		return Match{start, start + size, "secret value"}
	}

	end := endOfRun(text[:min(len(text), start+keyBytesMax+1)], start, "+/=")
	value := text[start:end]
	isPath := strings.Count(value, "/") > 4
	if len(value) < valueBytesMin || len(value) > keyBytesMax || isPath || !isVaried(value, 12) {
		return Match{}
	}
	return Match{start, end, "secret value"}
}

// nameBefore returns the name at the end of a text, without quotes and in lower case.
func nameBefore(text string) string {
	end := afterNameBytes.runStart(text, 0, len(text))
	start := end
	for start > 0 && !beforeNameBytes[text[start-1]] {
		start--
	}
	return strings.ToLower(text[start:end])
}

var (
	beforeNameBytes = setOf(" \t\n\"'{,;(")
	afterNameBytes  = setOf(" \"'")
)

// nameReachBytes is how much of the text before "=" or ":" counts as a name.
const nameReachBytes = 40

// nameHints has three bytes of each word of [namesSecret]. The last one is the Kelvin sign, whose lower case is "k".
var nameHints = []string{"cre", "ssw", "key", "tok", "\u212a"}

func beginsWithHint(text string) bool {
	head := text[:min(len(text), 3)]
	return slices.Contains(nameHints, head) || slices.Contains(nameHints, strings.ToLower(head))
}

func namesSecret(name string) bool {
	if strings.Contains(name, "secret") || strings.Contains(name, "password") {
		return true
	}

	// All of these have a k, and one search for it is faster than eight.
	return strings.Contains(name, "k") && match.Contains(name,
		"api_key", "apikey", "api-key", "access_key", "accountkey", "private_key", "auth_token", "access_token")
}

// endsSoon reports whether a value ends within the given characters, so that it is too short for a secret.
func endsSoon(text string) bool {
	begun := false
	for i := range len(text) {
		switch text[i] {
		case ' ', '"', '\'':
			if begun {
				return true
			}
		case '=':
		case ',', '\n':
			return true
		default:
			begun = true
		}
	}

	return false
}

func isQuoted(text string, start, end int) bool {
	return start > 0 && end < len(text) && text[start-1] == text[end] && text[end] != '\n'
}

// looksRandom reports whether a short text looks random, like dWrTShTdYM4o4t. A word with additions, like Summer2024!,
// does not.
func looksRandom(text string) bool {
	const lower, upper, digit, sign = 0, 1, 2, 3
	changes := 0
	previous := lower
	for i := range len(text) {
		class := sign
		switch c := text[i]; {
		case isLower(c):
			class = lower
		case isUpper(c):
			class = upper
		case c >= '0' && c <= '9':
			class = digit
		case strings.IndexByte(" ${<.(%", c) >= 0:
			// This is a sentence, a template or code.
			return false
		}

		if i > 0 && class != previous {
			changes++
		}
		previous = class
	}

	// In a random text, the class changes at about every second character or more often.
	return changes*2 > len(text)-4 && isVaried(text, 8)
}

// isVaried reports whether a text looks random: it has at least this many different characters, digits among letters,
// and no word that is typical of samples.
func isVaried(text string, least int) bool {
	var seen [256]bool
	different := 0
	digits := 0
	upper := 0
	lower := 0
	others := 0
	for i := range len(text) {
		c := text[i]
		if !seen[c] {
			seen[c] = true
			different++
		}

		switch {
		case c >= '0' && c <= '9':
			digits++
		case c >= 'A' && c <= 'Z':
			upper++
		case c >= 'a' && c <= 'z':
			lower++
		default:
			others++
		}
	}

	// Without capitals, a text with one or two digits is probably a name.
	isMixed := digits > 0 && upper > 0
	isLowerMixed := digits >= 3 && lower > 0
	hasManySigns := others*6 > len(text)
	if different < least || hasManySigns || (!isMixed && !isLowerMixed) {
		return false
	}

	small := strings.ToLower(text)
	return !match.Contains(small, "example", "xxxx", "12345", "abcde", "your", "dummy", "fake", "placeholder",
		"redacted", "test", "sample", "0000", "changeme")
}
