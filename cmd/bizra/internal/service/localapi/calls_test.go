package localapi

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/test/kit/check"
)

func post(h http.Handler, body string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequestWithContext(context.Background(), http.MethodPost, calllog.Route, strings.NewReader(body)))
	return w
}

// ServeCalls must check each connection. The kernel names no user for one over TCP.
func TestServeCalls_RejectsUnknownUser(t *testing.T) {
	check.E2E(t)

	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	var server sync.WaitGroup
	t.Cleanup(server.Wait)
	server.Go(func() { _ = ServeCalls(t.Context(), l, nil, slog.New(slog.DiscardHandler)) })
	c, err := net.Dial("tcp4", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	if response, err := io.ReadAll(c); string(response) != notOwn {
		t.Errorf("a stranger gets %q (%v), want a refusal", response, err)
	}
}

func TestCallsHandler_LimitsConcurrencyAndBodySize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		finish := make(chan struct{})
		h := callsHandler(t.Context(), func(context.Context, *calllog.Query) (calllog.Response, error) {
			<-finish
			return calllog.Response{}, nil
		})
		expect := func(what, body string, want int) {
			if w := post(h, body); w.Code != want {
				t.Errorf("%s: status %d (%s), want %d", what, w.Code, w.Body, want)
			}
		}

		var queries sync.WaitGroup
		for range queriesMax {
			queries.Go(func() { expect("within the limit", "{}", http.StatusOK) })
		}

		synctest.Wait()
		expect("one query too many", "{}", http.StatusServiceUnavailable)
		close(finish)
		queries.Wait()
		longest := strings.Repeat(" ", queryBytesMax-2) + "{}"
		expect("the longest query", longest, http.StatusOK)
		expect("one byte more", " "+longest, http.StatusBadRequest)
	})
}

// FuzzCalls sends queries to an empty index.
func FuzzCalls(f *testing.F) {
	dir := homedir.Dir(f.TempDir())
	g, err := homedir.Open(string(dir))
	if err != nil {
		f.Fatal(err)
	}

	x, release, err := calllog.OpenIndex(f.Context(), dir)
	if err != nil {
		f.Fatal(err)
	}

	f.Cleanup(func() { _ = release() })
	h := callsHandler(f.Context(), func(ctx context.Context, q *calllog.Query) (calllog.Response, error) {
		return calllog.Search(ctx, x, g, q)
	})
	for query, want := range map[string]int{
		`{"kind":"list","calls":{"Text":"rm*","Limit":500}}`: http.StatusOK,
		`{"kind":"list","calls":{"Limit":501}}`:              http.StatusInternalServerError,
		`{"kind":"list","calls":{"Limit":-1}}`:               http.StatusInternalServerError,
		`{"kind":"get","id":"abcdefgh"}`:                     http.StatusNotFound,
		`{"kind":"counts","step":300000000000}`:              http.StatusOK,
		`{"kind":"scores"}`:                                  http.StatusInternalServerError,
		`{"kind":"drop"}`:                                    http.StatusInternalServerError,
	} {
		if w := post(h, query); w.Code != want {
			f.Errorf("%s: status %d (%s), want %d", query, w.Code, w.Body, want)
		}
		f.Add(query)
	}

	f.Fuzz(func(t *testing.T, query string) {
		if w := post(h, query); w.Code == http.StatusOK && json.Unmarshal(w.Body.Bytes(), new(calllog.Response)) != nil {
			t.Errorf("%s has the answer %s", query, w.Body)
		}
	})
}
