package api_test

import (
	"net/http"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestChildAnchor_RequiresSignatureOfCosignKey(t *testing.T) {
	r := testregion.New(t, fed, "a")
	child := fsmtest.NewChild("shop", 2)
	r.Accept(child.Register(fed.Operator("a", r.Now), "a"))
	s, _ := newServer(t, &fakeBackend{region: r}, configWithOriginLine())

	for name, c := range map[string]struct {
		token string
		want  int
	}{
		"the region's cosign key":     {keyToken(child.Cosign["a"]), http.StatusOK},
		"a forged signature":          {forgedKeyToken(child.Cosign["a"]), http.StatusUnauthorized},
		"another region's cosign key": {keyToken(child.Cosign["b"]), http.StatusForbidden},
		"a stranger's key":            {keyToken(fsmtest.Key("stranger")), http.StatusForbidden},
	} {
		if w := (visitor{token: c.token}).send(s, http.MethodGet, "/v1/tree/shop/a", ""); w.Code != c.want {
			t.Errorf("a token with %s gets %d %s, want %d", name, w.Code, w.Body, c.want)
		}
	}
}
