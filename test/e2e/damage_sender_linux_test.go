package e2e

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// With one voter dead, the region has no majority unless the damaged leader keeps voting.
func TestDamagedLeader_LetsIntactVoterCompleteReplacement(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t, "--trailing-entries", "4") // so that a new voter needs a snapshot
	inputs := submitCalls(t, r)

	damaged := r.Leader()
	others := r.Others(damaged)
	path := check.Must(filepath.Glob(filepath.Join(damaged.DataDir, "state", "series-45-values.*")))[0]
	at := bytes.Index(check.Must(os.ReadFile(path)), []byte("header-session"))
	file := check.Must(os.OpenFile(path, os.O_WRONLY, 0))
	check.Must(file.WriteAt([]byte("H"), int64(at)))
	check.NoError(t, file.Close())

	others[1].Kill()
	successor := replaceVoter(t, r, others[0], others[1], r.Operator, "successor")
	checkServesInputs(t, successor, inputs)

	Await(t, "wait until the new voter names the damaged node and file", func(ctx context.Context) error {
		status, err := successor.Status(ctx)
		if err != nil {
			return err
		}

		namesBoth := func(f wire.Finding) bool {
			text := fmt.Sprint(f)
			return f.Code == "state-damaged" && strings.Contains(text, damaged.Name) && strings.Contains(text, path)
		}
		if !slices.ContainsFunc(status.Findings, namesBoth) {
			return fmt.Errorf("its findings are %+v", status.Findings)
		}
		return nil
	})
	if strings.Contains(successor.Log(), "check its disk") {
		t.Error("the new voter blames its own disk")
	}
}
