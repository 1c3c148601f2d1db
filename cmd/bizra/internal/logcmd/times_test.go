package logcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

func TestLogShowsBothTimes(t *testing.T) {
	at := func(day, second int) string {
		return time.Date(1999, 5, day, 9, 0, second, 0, time.Local).Format(time.RFC3339)
	}
	for _, c := range []struct {
		call         wire.Call
		listed, show string
	}{
		{wire.Call{At: at(7, 0)}, "1999-05-07 09:00", "1999-05-07 09:00:00"},
		{
			wire.Call{At: at(7, 0), Claimed: at(20, 0)},
			"1999-05-07 09:00 (claims 1999-05-20 09:00)",
			"the agent claims 1999-05-20",
		},
	} {
		shown := describe.CallFacts(&c.call, time.Now())[1].Text
		if listed := describe.CallTime(&c.call); listed != c.listed || !strings.Contains(shown, c.show) {
			t.Errorf("listed as %q and shown as %q, want %q and %q", listed, shown, c.listed, c.show)
		}
	}

	if past, ahead := describe.LogTime(at(7, 0)), describe.LogTime(time.Now().AddDate(1, 0, 0).Format(time.RFC3339)); past != at(7, 0) || !strings.Contains(ahead, "ahead of this clock") {
		t.Errorf("log times are shown as %q and %q, want a remark on the second only", past, ahead)
	}
}
