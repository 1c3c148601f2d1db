package programs

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
)

// TestTable_RowsMatchTheirExamples runs the examples of every line: the first must match, and the second must not.
func TestTable_RowsMatchTheirExamples(t *testing.T) {
	for _, line := range tableRows() {
		pattern, rest, _ := strings.Cut(line, " => ")
		_, examples, _ := strings.Cut(strings.TrimSpace(rest), "; ")
		example, others, _ := strings.Cut(examples, "; ")
		r := parseRow(line)
		if err := r.effect.Validate(); err != nil {
			t.Errorf("%s: %v", pattern, err)
		}
		if r.effect == (effect.Effect{}) || example == "" || others == "" {
			t.Errorf("%s: an effect and two examples must follow", pattern)
			continue
		}

		matches := func(command string) bool {
			words := strings.Fields(command)
			programs, _, _ := strings.Cut(pattern, " ")
			return slices.Contains(strings.Split(programs, "|"), words[0]) && r.matches(words[1:], operands(words[1:]))
		}
		if !matches(example) {
			t.Errorf("%s does not match its example %q", pattern, example)
		}
		if matches(others) {
			t.Errorf("%s matches %q", pattern, others)
		}
	}
	if n := len(tableRows()); n < 300 {
		t.Errorf("only %d rows were read", n)
	}
}
