package callview

import (
	"encoding/csv"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCSVHasNoFormulas(t *testing.T) {
	for tool, want := range map[string]string{
		"refund":            "refund",
		`a,"b"`:             `a,"b"`,
		"=HYPERLINK(1)":     "'=HYPERLINK(1)",
		"+1":                "'+1",
		"-1":                "'-1",
		"@SUM(A1)":          "'@SUM(A1)",
		"  =1":              "'  =1",
		"＝1":                "'＝1",
		"\t=1":              `\t=1`,
		"a\r\n=1":           `a\r\n=1`,
		`a;=1;"@b; c`:       `a\u003b=1\u003b"@b; c`,
		"a\nstatement,,end": `a\nstatement,,end`,
	} {
		var file strings.Builder
		out := NewCSV(&file)
		check.NoError(t, out.Add(&wire.Call{Tool: tool}), out.End([]string{"complete"}))

		records, err := csv.NewReader(strings.NewReader(file.String())).ReadAll()
		if err != nil || len(records) != 3 {
			t.Fatalf("tool %q: %v; want a header, a call and a statement of equal width:\n%s", tool, err, &file)
		}
		if got := records[1][slices.Index(records[0], "tool")]; got != want {
			t.Errorf("tool %q is written as %q, want %q", tool, got, want)
		}
		if last := records[2]; last[0] != "statement" || last[len(last)-1] != "complete" {
			t.Errorf("the file ends with %q, want the statement", last)
		}
	}
}
