// Package secret finds credentials and personal numbers in text.
//
// [Find] knows issued keys by the rules of gitleaks, and private keys, signed web tokens, addresses with passwords,
// and long random values that are named as a secret. It sees through what tools add when they show a file, such as line
// numbers, escapes and colors. It ignores samples: a value must look random, so "sk_live_your_key_here" does not count.
// It does not find passwords in plain words, but [Mask] hides them if they are in a place for a password. [Personal]
// recognizes valid numbers of cards, accounts and people. The time is linear in the length of the text.
package secret

import (
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/guard/match"
)

// Match is a credential in a text.
type Match struct {
	Start, End int
	Kind       string // for display, such as "Stripe key"
}

const (
	matchesMax  = 100 // in one text
	keyBytesMax = 256 // longest part of a key that is examined
)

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
	word := letterOrDigit(beginning[0])
	bit := uint64(1)
	if word {
		bit = 4 << (beginning[0] % 14)
	}

	for c := range f.allowed {
		if !word || !letterOrDigit(byte(c)) {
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
		least := int(f[1][0]-'0')*10 + int(f[1][1]-'0')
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

// ownMatches returns the matches of the forms in this file. With skipData, it leaves out those that are [insideData].
func ownMatches(text string, skipData bool) []Match {
	var found []Match
	known := knownForms()
	places := candidates{forms: known, text: text}
	noTokenBefore := 0
	for i := 0; i < len(text) && len(found) < hitsMax; i++ {
		i = places.next(i)
		if i > 0 && letterOrDigit(text[i-1]) && letterOrDigit(text[i]) {
			continue
		}

		var m Match
		switch c := text[i]; {
		case c == ':' && strings.HasPrefix(text[i:], "://"):
			m = password(text, i)
		case c == 'e' && i >= noTokenBefore && strings.HasPrefix(text[i:], "eyJ"):
			m, noTokenBefore = webToken(text, i)
		case len(known.prefixes[c]) > 0:
			m = issuedKey(text, i, known.prefixes[c])
		}

		if m.End == 0 && (text[i] == '=' || text[i] == ':') {
			m = named(text, i)
		}
		if m.End > 0 {
			if !skipData || m.Kind == "web token" || !insideData(text, m) {
				found = append(found, m)
			}
			i = m.End - 1
			places.noteHint(i) // the match is skipped, and may contain one
		}
	}

	return found
}

func letterOrDigit(c byte) bool {
	return c|0x20-'a' < 26 || c-'0' < 10
}

// run returns the end of a run of letters, digits and the characters in also.
func run(text string, from int, also string) int {
	for from < len(text) && (letterOrDigit(text[from]) || strings.IndexByte(also, text[from]) >= 0) {
		from++
	}
	return from
}

func issuedKey(text string, at int, list []prefix) Match {
	for i := range list {
		p := &list[i]
		if !strings.HasPrefix(text[at:], p.text) {
			continue
		}

		start := at + len(p.text)
		end := run(text[:min(len(text), start+p.least+24)], start, "_./+-")     // long enough to decide
		if p.kind == "AWS key" && run(text[:end], start, "")-start != p.least { // it has a fixed length, and a random id can begin like one
			continue
		}
		if p.kind == "Twilio key" && len(strings.TrimLeft(text[start:end], "0123456789abcdef")) > end-start-p.least { // two letters alone say little
			continue
		}
		if end-start >= p.least && varied(text[start:end], 9) && (len(p.text) > 4 || !paddedBase64(text, at)) {
			return Match{at, run(text, end, "_./+-"), p.kind}
		}
	}
	return Match{}
}

// paddedBase64 reports whether a text continues as base64 with padding. Hashes and signatures contain short prefixes by
// chance.
func paddedBase64(text string, from int) bool {
	end := run(text[:min(len(text), from+keyBytesMax)], from, "+/")
	return strings.HasPrefix(text[end:], "=") && (end+1 == len(text) || !letterOrDigit(text[end+1]))
}

// webToken finds a signed JSON Web Token. The sample token of most documentation does not count. If there is no token,
// next is where to continue the search: candidates before it end with the same signature.
func webToken(text string, at int) (m Match, next int) {
	end := run(text, at, "_-.")
	token := strings.TrimRight(text[at:end], ".") // it may end a sentence
	signature := strings.LastIndexByte(token, '.') + 1
	payload := strings.LastIndexByte(token[:max(0, signature-1)], '.') + 1
	if payload == 0 || len(token)-signature < 20 || !varied(token[signature:], 9) || strings.HasPrefix(token[payload:], "eyJzdWIiOiIxMjM0NTY3ODkw") {
		return Match{}, end
	}
	if head := strings.LastIndexByte(token[:payload-1], '.') + 1; head > 0 {
		return Match{}, at + head
	}
	return Match{at, end, "web token"}, end
}

// password finds scheme://user:password@host, unless it looks like a sample. at is the index of "://".
func password(text string, at int) Match {
	rest := text[at+3:]
	end := strings.IndexAny(rest, "/ \t\n\"'`<>$({")
	if end < 0 {
		end = len(rest)
	}

	user, host, ok := strings.Cut(rest[:end], "@")
	_, pass, has := strings.Cut(user, ":")
	if !ok || !has || len(pass) < 8 || !strings.Contains(host, ".") || !varied(pass, 7) {
		return Match{}
	}
	if match.Contains(strings.ToLower(pass+"@"+host), "localhost", "127.0.0.1", "example", "pass", ".local", ".test", "0.0.0.0") {
		return Match{}
	}

	start := at + 3 + len(user) - len(pass)
	return Match{start, start + len(pass), "password"}
}

// named finds a long random value after a name such as aws_secret_access_key. at is the index of "=" or ":".
func named(text string, at int) Match {
	if at > 8 && text[at-1]|1 <= '9' && strings.HasPrefix(text[at:], ":AA") {
		if end := run(text, at+1, "_-"); end-at > 32 && varied(text[at+1:end], 9) {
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

	if end := strings.IndexAny(text[start:min(len(text), start+33)], "\"'\n"); end >= 12 && end < 32 && quoted(text, start, start+end) && strings.Contains(name, "passw") && random(text[start:start+end]) {
		return Match{start, start + end, "secret value"}
	}

	end := run(text[:min(len(text), start+keyBytesMax+1)], start, "+/=")
	if value := text[start:end]; len(value) < 32 || len(value) > keyBytesMax || !varied(value, 12) || strings.Count(value, "/") > 4 {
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
	return strings.Contains(name, "secret") || strings.Contains(name, "password") ||
		strings.Contains(name, "k") && match.Contains(name, "api_key", "apikey", "api-key", "access_key", "accountkey", "private_key", "auth_token", "access_token")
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

func quoted(text string, start, end int) bool {
	return start > 0 && end < len(text) && text[start-1] == text[end] && text[end] != '\n'
}

// random reports whether a short text looks random, like dWrTShTdYM4o4t. A word with additions, like Summer2024!, does
// not.
func random(text string) bool {
	changes := 0
	kind := 0
	for i := range len(text) {
		k := 3
		switch c := text[i]; {
		case c >= 'a' && c <= 'z':
			k = 0
		case c >= 'A' && c <= 'Z':
			k = 1
		case c >= '0' && c <= '9':
			k = 2
		case c == ' ' || c == '$' || c == '{' || c == '<' || c == '.' || c == '(' || c == '%':
			return false
		}

		if i > 0 && k != kind {
			changes++
		}
		kind = k
	}

	return changes*2 > len(text)-4 && varied(text, 8)
}

// varied reports whether a text looks random: it has at least this many different characters, digits among letters, and
// no word that is typical of samples.
func varied(text string, least int) bool {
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

	if different < least || digits == 0 || upper == 0 && (digits < 3 || lower == 0) || others*6 > len(text) {
		return false
	}

	small := strings.ToLower(text)
	return !match.Contains(small, "example", "xxxx", "12345", "abcde", "your", "dummy", "fake", "placeholder", "redacted", "test", "sample", "0000", "changeme")
}
