package memory

import (
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/test/kit/check"
)

func TestLink_OnlyPersonInProjectMayLink(t *testing.T) {
	home := newHome(t)
	check.ErrorIs(t, New(home, "bot", t.TempDir()).Link(t.Context(), "team:ops"), errNotPerson)

	nowhere := OfPerson(home, "")
	check.ErrorIs(t, nowhere.Link(t.Context(), "team:ops"), errNoProjectDir)
	_, err := nowhere.ProjectScopes()
	check.ErrorIs(t, err, errNoProjectDir)
}

func TestLink_DamagedFileIsReportedUntilRemoved(t *testing.T) {
	const advice = "run `bizra memory link --none`"
	s := newStore(t)
	check.NoError(t, homefile.WriteDurably(s.linkPath(s.projectName(s.dir)), []byte("{")))

	_, err := s.ProjectScopes()
	wantError(t, err, advice)
	wantError(t, s.Link(t.Context(), "team:ops"), advice)
	wantError(t, OfPerson(s.home, t.TempDir()).Link(t.Context(), s.dir), advice)

	check.NoError(t, s.Link(t.Context(), ""))
	if scopes, err := s.ProjectScopes(); len(scopes) != 1 {
		t.Errorf("after following the advice, the scopes are %q (%v), want the project's own", scopes, err)
	}
}
