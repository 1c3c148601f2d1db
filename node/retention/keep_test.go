package retention

import (
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestParseKeep(t *testing.T) {
	for _, text := range []string{"", "all", "2d", "36500d"} {
		if keep, err := ParseKeep(text); err != nil || keep.String() != text {
			t.Errorf("%q gives %q, %v", text, keep, err)
		}
	}
	for _, text := range []string{"90", "1d", "0d", "-1d", "36501d", "3m", "none"} {
		if keep, err := ParseKeep(text); err == nil {
			t.Errorf("%q gives %q, want an error", text, keep)
		}
	}
}

func TestKeep_RequiresArchiveToPrune(t *testing.T) {
	check.ErrorIs(t, Keep(90).CheckArchive(""), ErrNeedsArchive)
	check.NoError(t, Keep(90).CheckArchive(NoArchive), Keep(90).CheckArchive("/backup"), All.CheckArchive(""))
	check.Equal(t, Default.Prunes(true), false)
}
