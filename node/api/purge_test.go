package api_test

import (
	"net/http"
	"testing"
)

func TestPurge_RequiresOperatorAndMatchingPeer(t *testing.T) {
	for _, closed := range []bool{false, true} {
		s, _ := newServer(t, &fakeBackend{closedRegistration: closed}, configWithOriginLine())
		for _, c := range []struct {
			token, query string
			want         int
		}{
			{"", "?peer=peer-1", http.StatusUnauthorized},
			{"bizra_approver", "?peer=peer-1", http.StatusForbidden},
			{"bizra_operator", "", http.StatusConflict},
			{"bizra_operator", "?peer=peer-2", http.StatusConflict},
			{"bizra_operator", "?peer=peer-1", http.StatusOK},
		} {
			w := doRequest(s, http.MethodDelete, "/v1/set-aside/b"+c.query, "", "Authorization", "Bearer "+c.token)
			if w.Code != c.want {
				t.Errorf("closed region: %t; %+v: got %d %s", closed, c, w.Code, w.Body)
			}
		}
	}
}
