package pool

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/pool/receipt"
	"github.com/bizra/bizra/test/kit/check"
)

func prepareRequest(api dialect.API, body string) ([]byte, *reply) {
	o := &Offer{Target: models.Target{Model: "m"}, TokensMax: 64}
	return o.prepareRequest(api, &receipt.Receipt{Request: body})
}

func TestOffer_RejectsUnsafeRequests(t *testing.T) {
	image := func(url string) string {
		return `{"model":"m","messages":[{"role":"user","content":[{"type":"image_url","image_url":{"url":"` + url + `"}}]}]}`
	}
	for _, c := range []struct {
		api        dialect.API
		body, want string // want is a part of the refusal, or "" for none
	}{
		{
			dialect.Chat,
			`{"model":"m","messages":[{"role":"user","content":"read https://example.org"}],"tools":[{"type":"function"}]}`,
			"",
		},
		{
			dialect.Messages,
			`{"model":"m","max_tokens":9,"system":"s","messages":[],"tools":[{"name":"t","input_schema":{}}]}`, "",
		},
		{dialect.Responses, `{"model":"m","input":"hi"}`, ""},
		{dialect.Embeddings, `{"model":"m","input":"hi"}`, ""},
		{dialect.Chat, image("data:image/png;base64,AA=="), ""},
		{dialect.Chat, image("http://169.254.169.254/"), "URL or file"},
		{dialect.Chat, image("file:///etc/passwd"), "URL or file"},
		{
			dialect.Chat,
			`{"model":"m","response_format":{"json_schema":{"schema":{"anyOf":[{"$ref":"file:///etc/passwd"}]}}}}`,
			"URL or file",
		},
		{
			dialect.Messages, `{"model":"m","tools":[{"input_schema":{"\u0024ref":"http://169.254.169.254/"}}]}`,
			"URL or file",
		},
		{dialect.Messages, `{"model":"m","tools":[{"input_schema":{"$ref":"#/$defs/a"}}]}`, ""},
		{
			dialect.Chat, `{"model":"m","response_format":{"json_schema":{"schema":{"pattern":"^*$"}}}}`,
			"regular expression",
		},
		{
			dialect.Responses, `{"model":"m","text":{"format":{"schema":{"items":[{"pattern":"^*$"}]}}}}`,
			"regular expression",
		},
		{dialect.Messages, `{"model":"m","tools":[{"input_schema":{"pattern":"^*$"}}]}`, "regular expression"},
		{
			dialect.Messages,
			`{"model":"m","tools":[{"input_schema":{"properties":{"pattern":{}}}}],"messages":[{"content":[{"input":{"pattern":"a*"}}]}]}`,
			"",
		},
		{
			dialect.Chat, `{"model":"m","response_format":{"schema":{"patternProperties":{"^*$":{}}}}}`,
			"regular expression",
		},
		{
			dialect.Messages,
			`{"model":"m","tools":[{"input_schema":{"$defs":{"a":{"patternProperties":{"^*$":true}}}}}]}`,
			"regular expression",
		},
		{
			dialect.Chat, `{"model":"m","response_format":{"schema":{"propertyNames":{"Pattern":"^*$"}}}}`,
			"regular expression",
		},
		{dialect.Chat, `{"model":"m","response_format":{"type":"regex","value":"^*$"}}`, "regular expression"},
		{dialect.Chat, `{"model":"m","response_format":{"regex":"^*$"}}`, "regular expression"},
		{dialect.Chat, `{"model":"m","response_format":{"schema":"{\"pattern\":\"^*$\"}"}}`, "regular expression"},
		{
			dialect.Responses,
			`{"model":"m","tools":[{"type":"custom","format":{"type":"grammar","definition":"^*$"}}]}`,
			"regular expression",
		},
		{
			dialect.Chat, `{"model":"m","tool_choice":{"function":{"parameters":{"pattern":"^*$"}}}}`,
			"regular expression",
		},
		{dialect.Chat, `{"model":"m","messages":[{"tools":[{"parameters":{"pattern":"^*$"}}]}]}`, "regular expression"},
		{dialect.Chat, `{"model":"m","cache_prompt":true}`, `"cache_prompt"`},
		{dialect.Chat, `{"model":"m","logprobs":true,"top_logprobs":20}`, ""},
		{dialect.Chat, `{"model":"m","logprobs":true,"top_logprobs":21}`, "at most 20"},
		{dialect.Chat, `{"model":"m","logprobs":true,"top_logprobs":-1}`, "at most 20"},
		{dialect.Chat, `{"model":"m","logprobs":5e4}`, "at most 20"},
		{dialect.Chat, `{"model":"other"}`, `only shares model "m"`},
		{dialect.Chat, `{"model":"other","model":"m"}`, "duplicated"},
		{dialect.Chat, `{"model":"m","id_slot":0}`, `"id_slot"`},
		{dialect.Chat, `{"model":"m","\u006cora":[]}`, `"lora"`},
		{dialect.Chat, `{"model":"m","n_predict":-1}`, `"n_predict"`},
		{dialect.Chat, `{"model":"m","chat_template_kwargs":{}}`, `"chat_template_kwargs"`},
		{dialect.Chat, `{"model":"m","Seed":1}`, `"Seed"`},
		{dialect.Chat, `{"model":"m","n":2}`, "one choice"},
		{dialect.Responses, `{"model":"m","previous_response_id":"r"}`, `"previous_response_id"`},
		{dialect.Responses, `{"model":"m","input":[{"type":"item_reference","id":"r"}]}`, "stored"},
		{dialect.Responses, `{"model":"m","input":[{"id":"r"}]}`, "stored"},
		{dialect.Responses, `{"model":"m","tools":[{"type":"code_interpreter"}]}`, "do not run tools on the provider"},
		{
			dialect.Responses, `{"model":"m","tools":[{"type":"function","TYPE":["web_search"]}]}`,
			"uses different capitalization",
		},
		{
			dialect.Chat, `{"model":"m","tools":[{"type":"function","TYPE":["web_search"]}]}`,
			"do not run tools on the provider",
		},
		{dialect.Chat, "{\"model\":\"m\",\"user\":\"\xff\"}", "UTF-8"},
	} {
		_, refusal := prepareRequest(c.api, c.body)
		if (refusal == nil) != (c.want == "") || refusal != nil && !strings.Contains(refusal.Refusal, c.want) {
			t.Errorf("%s is refused with %+v, want %q", c.body, refusal, c.want)
		}
	}
}

// fakeLlamaCpp is a server that reports a number of cached tokens.
type fakeLlamaCpp int

func (cached fakeLlamaCpp) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	fmt.Fprintf(w, `{"data":[{"id":"m","owned_by":"llamacpp"}],"timings":{"cache_n":%d},"completion_probabilities":[{"top_logprobs":[{}%s]}]}`,
		cached, strings.Repeat(",{}", 9))
}

func TestOffer_DisablesPromptCache(t *testing.T) {
	for _, cached := range []fakeLlamaCpp{0, 3} {
		s := httptest.NewServer(cached)
		t.Cleanup(s.Close)
		config := &models.Config{Backends: map[string]models.Backend{"llama": {Tier: models.Edge, URL: s.URL}}}
		o, err := NewOffer(t.Context(), models.New(models.Options{Dir: t.TempDir(), Config: func() (*models.Config, error) { return config, nil }}), "m")
		if err != nil {
			t.Fatal(err)
		}

		for _, api := range []dialect.API{dialect.Chat, dialect.Responses, dialect.Messages} {
			sent, refusal := o.prepareRequest(api, &receipt.Receipt{Path: api.Path(), Request: `{"model":"m"}`})
			if refused := api == dialect.Messages && cached > 0; (refusal != nil) != refused || !refused && !strings.Contains(string(sent), `"cache_prompt":false`) {
				t.Errorf("%s, %d cached tokens: the backend gets %s, and the refusal is %+v",
					api, cached, sent, refusal)
			}
		}
	}
}

// FuzzRequest checks what reaches the backend: the named model, allowed fields, and a limit on the output.
func FuzzRequest(f *testing.F) {
	for _, limit := range []string{
		"", `,"max_tokens":-1`, `,"max_tokens":64`, `,"max_tokens":65`, `,"max_tokens":1,"max_completion_tokens":9999`,
	} {
		if _, refusal := prepareRequest(dialect.Chat, `{"model":"m"`+limit+`}`); refusal != nil {
			f.Fatalf("a request with %s is refused: %+v", limit, refusal)
		}
		f.Add(`{"model":"m"` + limit + `}`)
	}
	f.Fuzz(func(t *testing.T, body string) {
		sent, refusal := prepareRequest(dialect.Chat, body)
		if refusal != nil {
			return
		}

		var fields map[string]any
		if err := json.Unmarshal(sent, &fields); err != nil {
			return // such as a number that is too large for Go
		}

		limited := false
		for name, value := range fields {
			n, isNumber := value.(float64)
			isLimit := isNumber && strings.HasPrefix(name, "max_")
			limited = limited || isLimit
			if !slices.Contains(allowedFields(dialect.Chat), name) || isLimit && (n < 1 || n > 64) {
				t.Errorf("%s reaches the backend with %s: %v", body, name, value)
			}
		}

		if !limited || fields["model"] != "m" {
			t.Errorf("%s reaches the backend as %s", body, sent)
		}
	})
}

// net/http can resend a request whose reused connection breaks, although the model may have run.
func TestOffer_SendsRequestOnce(t *testing.T) {
	var received atomic.Int32
	backend := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		if received.Add(1) == 2 {
			panic(http.ErrAbortHandler)
		}
	}))
	defer backend.Close()

	o := &Offer{Target: models.Target{Backend: models.Backend{URL: backend.URL}, Transport: backend.Client().Transport}}
	send := func() error {
		response, err := o.send(t.Context(), dialect.Chat, []byte("{}"))
		if err != nil {
			return err
		}
		return response.Body.Close()
	}

	check.NoError(t, send())
	if err := send(); err == nil || received.Load() != 2 {
		t.Errorf("two requests arrived %d times, and the second returned %v; want 2 and an error", received.Load(), err)
	}
}

func TestOffer_DoesNotReuseConnectionThatBackendCloses(t *testing.T) {
	backend := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if !r.Close {
			t.Error("the provider keeps the connection")
		}
	}))
	defer backend.Close()

	target := models.Target{Backend: models.Backend{URL: backend.URL}, Transport: backend.Client().Transport, Closes: true}
	response, err := (&Offer{Target: target}).send(t.Context(), dialect.Chat, []byte("{}"))
	check.NoError(t, err)
	check.NoError(t, response.Body.Close())
}
