package logcmd

import (
	"context"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/sdk/wire"
)

// restoredCalls is a region that has lost its entries from 5 on. Its log time went back, so the new call has a smaller
// number than the lost ones.
type restoredCalls struct {
	callview.Source
	told bool
	stop func()
}

func (r *restoredCalls) List(ctx context.Context, q wire.CallQuery) (*wire.CallPage, error) {
	kept := wire.Call{ID: "kept", Number: 40, Entry: new(int64(4))}
	fresh := wire.Call{ID: "fresh", Number: 50, Entry: new(int64(7))}
	switch {
	case !r.told:
		r.told = true
		return nil, &wire.Problem{Status: 412, Restored: &wire.Restored{Generation: "5-1", Continues: 5}}
	case q.Before != 0:
		return &wire.CallPage{Calls: []wire.Call{fresh, kept}}, nil
	case q.After == kept.Number:
		return &wire.CallPage{Calls: []wire.Call{fresh}, Next: fresh.Number}, nil
	}

	r.stop()
	return nil, ctx.Err()
}

func TestFollowingTheLogAcrossARestore(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	var out, said strings.Builder
	cmd := &cobra.Command{}
	cmd.SetContext(ctx)
	cmd.SetOut(&out)
	cmd.SetErr(&said)
	cmd.Flags().Bool(cli.JSONFlag, true, "")
	filter, err := new(logOptions).newLogFilter()
	if err != nil {
		t.Fatal(err)
	}

	p := callview.NewPrinter(cmd)
	if err := p.Follow(cmd, &restoredCalls{stop: stop}, wire.CallQuery{After: 90}, &filter); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(said.String(), "continues at entry 5") || !strings.Contains(out.String(), "fresh") || strings.Contains(out.String(), "kept") {
		t.Errorf("it printed %q and said %q; want the new call and the restore", &out, &said)
	}
}
