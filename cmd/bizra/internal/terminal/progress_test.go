package terminal

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestProgress_ShowsActualCountOfEachPhase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		progress := &Progress{out: &out, size: SizeUnknown, began: time.Now()}
		defer progress.Finish()

		progress.SetTotal(1, 10)
		if out.Len() > 0 {
			t.Errorf("work that has just begun shows %q, want nothing", &out)
		}

		<-time.After(progressDelay)
		progress.SetTotal(5, 10)
		progress.SetTotal(10, 10)
		progress.SetTotal(3, 10)
		progress.SetTotal(15, 20)
		for _, percent := range []string{" 50%", " 30%", " 75%"} {
			if !strings.Contains(out.String(), percent) || strings.Contains(out.String(), " 0%") {
				t.Errorf("the bars are %q, want%s and never 0%%", &out, percent)
			}
		}
	})
}
