package api

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

type connFromTCP struct{ net.Conn }

func (connFromTCP) RemoteAddr() net.Addr { return &net.TCPAddr{} }

func TestCloseIfOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := httptest.NewRequestWithContext(connContext(t.Context(), connFromTCP{}), http.MethodGet, "/", nil)
		for i, want := range []string{"", "close"} {
			<-time.After(connectionAgeMax)
			w := httptest.NewRecorder()
			closeIfOld(w, r)
			if got := w.Header().Get("Connection"); got != want {
				t.Errorf("after %d times the maximum age, Connection is %q, want %q", i+1, got, want)
			}
		}
	})
}
