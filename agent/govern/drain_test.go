package govern_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/test/kit/check"
)

// TestFlush_DeletesOldTemporaryFiles creates the files that a killed process leaves.
func TestFlush_DeletesOldTemporaryFiles(t *testing.T) {
	h := governtest.NewHome(t)
	old, fresh := h.Path(settings.DirKeys, durable.TemporaryPrefix+"1"), h.Path(settings.DirKeys, durable.TemporaryPrefix+"2")
	for _, path := range []string{old, fresh} {
		if err := os.WriteFile(path, nil, homefile.FileMode); err != nil {
			t.Fatal(err)
		}
	}

	yesterday := time.Now().AddDate(0, 0, -1)
	if err := os.Chtimes(old, yesterday, yesterday); err != nil {
		t.Fatal(err)
	}

	governtest.Flush(t, h)
	left, err := filepath.Glob(h.Path(settings.DirKeys, durable.TemporaryPrefix+"*"))
	check.NoError(t, err)
	check.Equal(t, left, []string{fresh})
}
