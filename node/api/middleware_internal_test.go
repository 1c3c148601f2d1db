package api

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestWriteFailure_MentionsProofsOnlyForPost(t *testing.T) {
	for _, err := range []error{&UnavailableError{Reason: "no leader"}, context.DeadlineExceeded} {
		for method, want := range map[string]bool{http.MethodGet: false, http.MethodPost: true} {
			w := httptest.NewRecorder()
			_ = writeFailure(w, httptest.NewRequest(method, "/", nil), "id", &route{}, err)
			if got := strings.Contains(w.Body.String(), "proof"); got != want {
				t.Errorf("%s after %v: mentions proofs: %v, want %v: %s", method, err, got, want, w.Body)
			}
		}
	}
}
