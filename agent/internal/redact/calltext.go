package redact

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/format"
)

// An agent must not be able to choose how its call appears in the log. So the kind of the tool decides what the line
// shows, as it decides what the guard examines. A long text keeps its beginning and its end, and [WithHiddenParts] adds
// what matters in between.

const (
	// maskedBeyond times the shown length is masked, so that a cut does not separate a secret from its name.
	maskedBeyond   = 8
	hiddenPartsMax = 3
	blanksMax      = 32 // in a row, in a text that must be shortened
)

// Command describes a tool call in one line for people, without secrets. For a shell command this is the command, and
// for other tools their name and what they work on.
func Command(tool, dir string, input map[string]any) string {
	subject, isCommand := guard.Subject(tool, input)
	if isCommand {
		return OneLine(subject, CommandMax)
	}

	// An unknown tool shows all its arguments. Each gets its share of the line, so a long one hides no other.
	if subject == "" && len(input) > 0 {
		masked := secret.MaskValue(truncateStrings(input, maskedBeyond*CommandMax))
		share := CommandMax/len(input) + CommandMax/8
		return OneLine(format.Call(tool, string(homefile.Encode(masked)), share), CommandMax)
	}
	return OneLine(tool+" "+strings.TrimPrefix(subject, dir+"/"), CommandMax)
}

// WithHiddenParts appends the parts of a call that act outside the project, if cutting or masking has removed them from
// its line.
func WithHiddenParts(line string, findings []guard.Finding) string {
	if !strings.Contains(line, "…") {
		return line
	}

	unquoted := strings.NewReplacer(`"`, "", "'", "", `\`, "").Replace
	var parts []string
	for _, finding := range findings {
		isLocalRead := finding.Does == effect.Read && finding.Where != effect.Remote
		actsOutside := finding.Where != effect.InProject && !isLocalRead
		if !actsOutside || len(parts) == hiddenPartsMax || slices.Contains(parts, finding.Part) {
			continue
		}

		// The part may be cut too, and quoted in another way.
		beginning, _, _ := strings.Cut(finding.Part, "…")
		if !strings.Contains(unquoted(line), unquoted(beginning)) {
			parts = append(parts, finding.Part)
		}
	}

	if len(parts) == 0 {
		return line
	}
	return fmt.Sprintf("%s [contains: %s]", line, OneLine(strings.Join(parts, "; "), CommandMax))
}

func isBlank(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }

// OneLine masks secrets, and replaces line breaks and other unprintable characters by spaces, so that a terminal shows
// the text and does not interpret it.
func OneLine(text string, limit int) string {
	masked := secret.Mask(shortenText(text, maskedBeyond*limit))
	words := strings.FieldsFunc(masked, isBlank)
	return shortenText(strings.Join(words, " "), limit)
}

// shortenText shortens a text to about limit bytes. It removes long runs of blanks first, and then the middle.
func shortenText(text string, limit int) string {
	if len(text) > limit {
		blanks := 0
		text = strings.Map(func(r rune) rune {
			blanks++
			if !isBlank(r) {
				blanks = 0
			}
			if blanks > blanksMax {
				return -1
			}
			return r
		}, text)
	}

	if len(text) <= limit {
		return text
	}
	return format.Truncate(text, limit-limit/3) + strings.ToValidUTF8(text[len(text)-limit/3:], "")
}
