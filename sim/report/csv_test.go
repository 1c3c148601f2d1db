package report

import (
	"bytes"
	"encoding/csv"
	"strings"
	"testing"
)

// TestCSV checks that there is one header and that no two lines have the same name.
func TestCSV(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	if err := CSV(&b, fullReport(), fullReport()); err != nil {
		t.Fatal(err)
	}

	rows, err := csv.NewReader(&b).ReadAll()
	if err != nil || len(rows) < 100 {
		t.Fatalf("%d rows, %v", len(rows), err)
	}

	seen := map[string]int{}
	for _, row := range rows[1:] {
		seen[row[1]+"/"+row[2]]++
	}

	for name, n := range seen {
		if n != 2 {
			t.Errorf("%s stands there %d times for two runs", name, n)
		}
	}
}

func TestCSV_HasLiesAndStragglers(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	if err := CSV(&b, reportWithLie()); err != nil {
		t.Fatal(err)
	}

	for _, want := range []string{
		"lied at seconds,r007,1", "found at seconds,r007,2", "convicted at seconds,r007,3",
		"byzantine_proofs,submitted,17", "stragglers,catch up,9",
	} {
		if !strings.Contains(b.String(), ","+want+"\n") {
			t.Errorf("no row ends with %q:\n%s", want, &b)
		}
	}
}
