package api_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/sdk/wire"
)

// TestRevocation_EndsLongRequests takes each kind of credential back while each kind of long request is open.
func TestRevocation_EndsLongRequests(t *testing.T) {
	const open = 5 * time.Second
	for how, header := range map[string]string{
		"a token":               "Authorization: Bearer " + readerToken,
		"the cookie of a token": "Cookie: bizra-session=" + readerToken,
	} {
		for _, target := range []string{
			"/v1/events", "/network", "/v1/proofs/" + strings.Repeat("0", 64) + "?wait=attested",
		} {
			cfg, _ := configWithTokens()
			f := &fakeBackend{size: 10}
			serveInSynctest(t, f, cfg, func(t *testing.T, l *pipeListener, _ *api.Server) {
				c, ended := mustDial(t, l), make(chan string, 1)
				defer c.Close()

				go func() {
					fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: localhost\r\nAccept: %s\r\n%s\r\n\r\n",
						target, wire.MediaEvents, header)
					res, err := http.ReadResponse(bufio.NewReader(c), nil)
					if err != nil {
						ended <- err.Error()
						return
					}
					text, _ := io.ReadAll(res.Body)
					ended <- res.Status + string(text)
				}()

				select {
				case got := <-ended:
					t.Fatalf("%s: GET %s has ended while its credential was valid: %s", how, target, got)
				case <-time.After(open):
				}

				synctest.Wait()
				f.revoked.Store(true)
				f.updateAndNotify(func() { f.size = 12 })
				select {
				case got := <-ended:
					refused := strings.HasPrefix(got, "401") || strings.HasPrefix(got, "403")
					if strings.Contains(got, "event: receipt") || refused != strings.Contains(target, "wait") {
						t.Errorf("%s: GET %s ends with %.300s", how, target, got)
					}
				case <-time.After(2 * time.Second):
					t.Errorf("%s: GET %s continues", how, target)
				}
			})
		}
	}
}

// revokingWriter takes a credential back after the first write.
type revokingWriter struct {
	http.ResponseWriter
	revoke func()
}

func (w revokingWriter) Write(text []byte) (int, error) {
	defer w.revoke()
	return w.ResponseWriter.Write(text)
}

func TestRevocation_EndsDownload(t *testing.T) {
	f, _ := newCertifiedBackend(t)
	s, _ := newServer(t, f, configWithOriginLine())
	token := "Bearer " + readerToken
	whole := doRequest(s, "GET", "/tile/entries/001", "", "Authorization", token)
	r, w := httptest.NewRequest(http.MethodGet, "/tile/entries/001", nil), httptest.NewRecorder()
	r.Header.Set("Authorization", token)
	s.Handler().ServeHTTP(revokingWriter{w, func() { f.revoked.Store(true) }}, r)
	if w.Code != http.StatusOK || w.Body.Len() >= whole.Body.Len() {
		t.Errorf("status %d; a reader whose token was revoked during the download got %d of %d bytes",
			w.Code, w.Body.Len(), whole.Body.Len())
	}
}
