package gateway

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
)

func TestToken_StoredAsDigestAndRevocable(t *testing.T) {
	h, _ := newSingleBackendHarness(t, respondWith(http.StatusOK, chatResponse))
	home := h.home.Dir
	first, other := ListTokens(home)[0], h.newToken("")
	_, header := h.expectStatus(200, pathChat, requestBody("m", ""))
	if r := h.awaitRecord(header.Get(HeaderProof)); r.Agent != "shop" || r.Dir != first.Dir || r.Model.Tier != "edge" || r.Response.InputTokens != 70 || r.Response.OutputTokens != 3 {
		t.Errorf("the record is %+v with %+v, want the token's agent and folder, and the backend's counts", r, r.Response)
	}
	noError(t, RevokeToken(home, first.ID))
	h.expectStatus(401, pathChat, requestBody("m", ""))
	h.expectStatus(200, pathChat, requestBody("m", ""), "Authorization", "Bearer "+other)
	if RevokeToken(home, first.ID) == nil {
		t.Error("a token was revoked twice")
	}
	h.expectNotStored(h.secret, other)

	if _, err := AddToken(h.home, &Token{Agent: "shop", Dir: filepath.Join(home, "missing")}); err == nil {
		t.Error("a token was made for a folder that does not exist")
	}
	for i := range tokensMax - 2 {
		noError(t, os.WriteFile(filepath.Join(home, dirTokens, fmt.Sprint(i)), []byte("{}"), 0o600))
	}
	h.newToken("")
	if _, err := AddToken(h.home, &Token{Agent: "shop", Dir: home}); err == nil {
		t.Errorf("more than %d tokens were made", tokensMax)
	}
}
