package recovery

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/mirrorfetch"
)

func TestFetchNotes_AdviseOncePerChange(t *testing.T) {
	for state, says := range map[mirrorfetch.State]string{
		mirrorfetch.Silent:        "none of its voters are known: specify one with --join",
		mirrorfetch.Busy:          "too busy to respond. This command keeps trying",
		mirrorfetch.ApprovalEnded: "has expired. To send a new request, delete request.key",
	} {
		var got []string
		notes := fetchProgress{keyPath: "request.key"}
		notes.notef = func(format string, args ...any) { got = append(got, fmt.Sprintf(format, args...)) }
		for range 2 {
			notes.update(mirrorfetch.Result{Regions: []mirrorfetch.Region{{Name: "b", State: state}}})
		}
		if len(got) != 1 || !strings.Contains(got[0], says) {
			t.Errorf("the notes are %q, want one that says %q", got, says)
		}
	}
}
