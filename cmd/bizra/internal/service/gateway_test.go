package service

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/gateway"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook/fakemodel"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestServiceRecordsTheAnswerOfAModel(t *testing.T) {
	check.E2E(t)

	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := newDir(t)
	model, err := fakemodel.Start(t.Context())
	must(err)
	defer model.Close()
	other, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(err)
	_, port, _ := net.SplitHostPort(other.Addr().String())
	must(os.WriteFile(dir.Path(settings.FileModels), fmt.Appendf(nil, "port: %s\nbackends: {b: {tier: pool, url: %q, models: {m: {}}}}", port, model.URL), homedir.FileMode))
	startIn(t, dir)
	g, err := homedir.Open(string(dir))
	must(err)
	token, err := gateway.AddToken(g, &gateway.Token{Agent: "shop", Dir: t.TempDir()})
	must(err)
	must(other.Close())

	var proof string
	check.Eventually(t, check.Patience, "the gateway listens without a restart", func() bool {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://127.0.0.1:"+port+"/v1/messages",
			strings.NewReader(`{"model":"m","max_tokens":9,"stream":true,"messages":[{"role":"user","content":"hello"}]}`))
		must(err)
		r.Header.Set("X-Api-Key", token)
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			return false
		}
		defer response.Body.Close()

		if text, _ := io.ReadAll(response.Body); !strings.Contains(string(text), "message_stop") {
			t.Fatalf("the gateway answers %s", text)
		}

		proof = response.Header.Get(gateway.HeaderProof)
		return true
	})
	region, err := client.New(client.Config{URLs: []string{dir.URL()}})
	must(err)
	defer region.Close()
	check.Eventually(t, check.Patience, "the ledger has the proof of the record "+proof, func() bool {
		for r, err := range g.Store.Records() {
			if err == nil && r.ID == proof && r.Result == store.ResultDone && len(r.Proofs) == 1 {
				a, err := region.Calls("").List(t.Context(), wire.CallQuery{})
				return err == nil && len(a.Calls) == 1
			}
		}
		return false
	})
}
