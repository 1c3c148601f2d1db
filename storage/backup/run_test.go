package backup

import (
	"fmt"
	"io"
	"os"
	"testing"

	"github.com/bizra/bizra/sdk/wire"
)

func TestIsPermanent(t *testing.T) {
	for err, want := range map[error]bool{
		&wire.Problem{Status: 401}: true,
		&wire.Problem{Status: 403}: true,
		ErrNotBackup:               true,
		ErrOlder:                   true,
		os.ErrPermission:           true,
		&wire.Problem{Status: 503}: false,
		ErrBusy:                    false,
		ErrIncomplete:              false,
		io.ErrUnexpectedEOF:        false,
	} {
		if got := IsPermanent(fmt.Errorf("a run: %w", err)); got != want {
			t.Errorf("IsPermanent(%v) = %v, want %v", err, got, want)
		}
	}
}
