package twins

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestParseSchedule(t *testing.T) {
	for line, want := range map[string]string{
		"":                                       "",
		"regions:7 liar:ag parent show:1:bc":     "",
		"meteor":                                 `unknown word "meteor"`,
		"show:1":                                 "expected show:COPY:REGIONS",
		"show:1:B":                               "malformed",
		"catchup:1":                              "expected catchup with",
		"wait:-1":                                "malformed",
		fmt.Sprint("wait:", scheduleNumberMax):   "",
		fmt.Sprint("wait:", scheduleNumberMax+1): "malformed",
		strings.Repeat("heal ", scheduleWordsMax):       "",
		strings.Repeat("heal ", scheduleWordsMax+1):     "at most 200",
		fmt.Sprint("regions:", regionsMax):              "",
		fmt.Sprint("regions:", regionsMax+1):            "out of range",
		fmt.Sprint("read-replicas:", readReplicasMax):   "",
		fmt.Sprint("read-replicas:", readReplicasMax+1): "out of range",
		"initial:5":         "use 1 to 4",
		"voters:2":          "use 1, 3 or 5",
		"liar:ab":           "tolerate at most 1 Byzantine, not 2",
		"liar:e":            "from a to d",
		"regions:7 liar:aa": "different regions",
	} {
		_, err := ParseSchedule(line)
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("parsing %.40q gives %v, want %q", line, err, want)
		}
	}
}

func TestKeywords_AreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../docs/spec/twins.md")
	check.NoError(t, err)

	for name, word := range keywords() {
		if row := "| `" + word.usage(name) + "` |"; !strings.Contains(string(page), row) {
			t.Errorf("the reference has no row %s", row)
		}
	}
}

func TestShrink_KeepsOnlyNeededWords(t *testing.T) {
	schedule, err := ParseSchedule("regions:7 liar:ag parent twin:0 write:1:1 age:1 heal catchup show:1:b wait:15")
	check.NoError(t, err)

	shrunk := schedule.Shrink(func(s Schedule) bool {
		if _, err := ParseSchedule(s.String()); err != nil {
			t.Errorf("Shrink tries %q: %v", s, err)
		}
		return slices.Contains(s, "liar:ag") && slices.Contains(s, "age:1") && slices.Contains(s, "show:1:b")
	})
	if want := "regions:7 liar:ag age:1 show:1:b"; shrunk.String() != want {
		t.Errorf("the schedule shrinks to %q, want %q", shrunk, want)
	}
}
