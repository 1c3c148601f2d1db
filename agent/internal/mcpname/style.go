package mcpname

import (
	"fmt"
	"hash/fnv"
	"regexp"
	"strconv"
	"strings"

	"golang.org/x/net/idna"

	"github.com/bizra/bizra/guard/agents"
)

// style is how an agent CLI spells an MCP tool: the prefix, the server, the separator and the tool.
type style struct {
	prefix, separator string

	invalid     *regexp.Regexp // characters that the CLI replaces; may be nil
	replacement string
	punycode    bool // a name with other letters than ASCII is encoded first

	// Of a name with more than bytesMax bytes, the CLI keeps the head and the tail, with the filler between them.
	bytesMax, head, tail int
	filler               string

	// These match a hash that the CLI has added, and a name that it has shortened to add one. Both may be nil.
	hash, cutBeforeHash *regexp.Regexp

	own []string // tools of the CLI itself that look like MCP tools
}

// These match the characters that CLIs replace.
var (
	notWord       = regexp.MustCompile(`\W`)
	notWordOrDash = regexp.MustCompile(`[^\w-]`)
	notQwen       = regexp.MustCompile(`[^\w.-]`)
	notGemini     = regexp.MustCompile(`[^\w.:-]`)
)

// styleOf returns the style of a CLI, or for any other name the one that changes nothing.
func styleOf(cli string) style {
	found := style{prefix: prefix, separator: separator, replacement: "_"}
	switch cli {
	case agents.Claude:
		found.invalid = notWordOrDash
	case agents.Codex: // codex-rs/codex-mcp/src/tools.rs
		found.invalid = notWord
		found.hash, found.cutBeforeHash = codexHash, codexCut
	case agents.Qwen: // generateValidName in packages/core/src/tools/mcp-tool.ts
		found.invalid = notQwen
		found.hash, found.cutBeforeHash = qwenHash, qwenCut
		found.bytesMax = 63
		found.head = 28
		found.filler = "___"
		found.tail = 32
	case agents.Gemini: // the same
		found.prefix, found.separator = "mcp_", "_"
		found.invalid = notGemini
		found.bytesMax = 63
		found.head = 30
		found.filler = "..."
		found.tail = 30
	case agents.Copilot:
		found.prefix, found.separator = "", "-"
		found.invalid, found.replacement = notWordOrDash, "-"
		found.punycode = true
		found.bytesMax, found.head = 64, 64
	case agents.OpenCode: // toolName in packages/opencode/src/mcp/catalog.ts
		found.prefix, found.separator = "", "_"
		found.invalid = notWordOrDash
		found.own = []string{
			"apply_patch", "plan_enter", "plan_exit",
			"list_mcp_resources", "list_mcp_resource_templates", "read_mcp_resource",
		}
	}
	return found
}

// Spell returns a CLI's own name for the tool mcp__SERVER__TOOL, without the hash or number that it may add.
func Spell(cli, name string) string {
	s := styleOf(cli)
	server, tool := split(name)

	spelling := s.prefix + strings.TrimPrefix(s.escape(server)+s.separator+s.escape(tool), s.prefix)
	if s.bytesMax > 0 && len(spelling) > s.bytesMax {
		return spelling[:s.head] + s.filler + spelling[len(spelling)-s.tail:]
	}
	return spelling
}

// escape returns the name of a server or a tool as the CLI writes it.
func (s *style) escape(name string) string {
	if s.punycode {
		name, _ = idna.Punycode.ToASCII(name) // it leaves what it cannot encode
	}
	if s.invalid == nil {
		return name
	}
	return s.invalid.ReplaceAllString(name, s.replacement)
}

// unescape reverses what can be reversed of [style.escape].
func (s *style) unescape(name string) string {
	if decoded, err := idna.Punycode.ToUnicode(name); s.punycode && err == nil {
		return decoded
	}
	return name
}

// Codex adds a hash to a server or a tool whose name collides or exceeds 128 bytes. For Qwen Code, see [hashAsQwen].
var (
	codexHash = regexp.MustCompile(`_+[0-9a-f]{12}(__|$)`)
	codexCut  = regexp.MustCompile(`^(.{112,})_[0-9a-f]{12}$`)
	qwenHash  = regexp.MustCompile(`_[01][0-9a-z]{6}$`)
	qwenCut   = regexp.MustCompile(`^(.{55})_[01][0-9a-z]{6}$`)
)

// hashAsQwen returns a name as Qwen Code 0.35 spells it if it is too long or has other punctuation than _ and -
// (normalizeToolNameForProvider). [Spell] has the style of 0.15.
func hashAsQwen(name string) string {
	const headBytes = 55

	sum := fnv.New32a()
	sum.Write([]byte(name))
	escaped := notWordOrDash.ReplaceAllString(name, "_")
	return fmt.Sprintf("%.*s_%07s", headBytes, escaped, strconv.FormatUint(uint64(sum.Sum32()), 36))
}

// markGap returns a spelling without hashes, and with a [gap] where the CLI may have shortened it.
func (s *style) markGap(spelling string) string {
	const numberBytes = 2 // Copilot CLI ends a shortened name with a number if it is taken

	switch {
	case s.hash != nil && s.hash.MatchString(spelling):
		return s.hash.ReplaceAllString(s.cutBeforeHash.ReplaceAllString(spelling, "${1}"+gap), "${1}")
	case s.bytesMax == 0 || len(spelling) != s.bytesMax || !strings.HasPrefix(spelling[s.head:], s.filler):
		return spelling
	case s.tail == 0:
		return spelling[:s.head-numberBytes] + gap
	}
	return spelling[:s.head] + gap + spelling[len(spelling)-s.tail:]
}
