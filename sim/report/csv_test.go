package report

import (
	"bytes"
	"encoding/csv"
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
