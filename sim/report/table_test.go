package report

import (
	"bytes"
	"strings"
	"testing"
	"unicode/utf8"
)

// TestTable checks that the table fits into 80 columns and contains the important results.
func TestTable(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	if err := fullReport().Table(&b); err != nil {
		t.Fatal(err)
	}

	for line := range strings.Lines(b.String()) {
		if n := utf8.RuneCountInString(strings.TrimRight(line, "\n")); n > tableWidth || strings.TrimRight(line, " \n") != strings.TrimRight(line, "\n") {
			t.Errorf("%d columns, or blanks at the end: %q", n, line)
		}
	}

	for _, want := range []string{
		"10,000 (10,000 running GossipSub routers)", "2,000 submitted, 1,999 committed", "199,980 reused",
		"took effect 3 times",
		"had no effect", "BROKEN", "seed 7", "12.5s", "entry 7 of r003 is lost", "1 invariant violated",
		"begins: halves",
		"r003-2 crashes", "found no quorum while", "12,345,678 messages", "4.0 GiB", "99.30%",
		"budget 1, fate 0", "Gini coefficient was at most 0.312", "1 of 100 active concurrently (1.00%)", "1,600 transitions",
		"99.9% of deliveries met the target",
	} {
		if !strings.Contains(strings.Join(strings.Fields(b.String()), " "), want) {
			t.Errorf("the table lacks %q:\n%s", want, b.String())
		}
	}
}

func TestTable_ShowsLiesStragglersAndOmittedFaults(t *testing.T) {
	t.Parallel()
	r := reportWithLie()
	r.Faults = make([]Fault, faultsShown+2)
	var b bytes.Buffer
	if err := r.Table(&b); err != nil {
		t.Fatal(err)
	}

	for _, want := range []string{
		"lie 1.000 s: Byzantine behavior. Region r007 signed two checkpoints.", "2.000 s: detected by r001",
		"3.000 s: convicted", "excluded from all other metrics: 17 submitted",
		"stragglers waited 4s for 9 nodes to catch up, including r002-7", "and 2 more; use --verbose",
	} {
		if !strings.Contains(strings.Join(strings.Fields(b.String()), " "), want) {
			t.Errorf("the table lacks %q:\n%s", want, &b)
		}
	}
}
