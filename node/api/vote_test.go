package api_test

import (
	"net/http"
	"testing"

	"github.com/bizra/bizra/node/api"
)

func TestOnlyANodeWithAVoteIsReadyAsVoter(t *testing.T) {
	for votes, want := range map[bool]int{true: http.StatusOK, false: http.StatusServiceUnavailable} {
		s, _ := newServer(t, &fake{}, api.Config{Votes: func() bool { return votes }})
		if got := call(s, "GET", "/readyz?as=voter", "").Code; got != want {
			t.Errorf("with a vote: %v; /readyz?as=voter answers %d, want %d", votes, got, want)
		}
	}
}
