package daemon

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestConfig_WitnessAndOTLPOptions: each option reaches the configuration, or its error says what is wrong.
func TestConfig_WitnessAndOTLPOptions(t *testing.T) {
	for line, want := range map[string]string{
		"--witness w+01+AQ===https://w.example/a=b":       "[{w+01+AQ== https://w.example/a=b}]",
		"--witness https://w.example":                     "must be KEY=URL",
		"--otlp-traces http://traces:4318":                "traces to http://traces:4318",
		"--otlp-traces traces:4318":                       "--otlp-traces: the receiver must be a URL",
		"--otlp-logs http://logs:4318":                    "logs to http://logs:4318",
		"--otlp-logs logs:4318":                           "--otlp-logs: the receiver must be a URL",
		"--otlp-logs http://logs:4318 --call-index=false": "cannot be used with --call-index=false",
	} {
		o := NewOptions()
		if err := o.Flags().Parse(append(strings.Fields(line), "--data-dir", t.TempDir())); err != nil {
			t.Fatal(err)
		}

		cfg, err := o.Config()
		got := fmt.Sprintf("%v, traces to %s, logs to %s", cfg.Witnesses, cfg.Traces.URL, cfg.Logs.URL)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s gives %q, want %q", line, got, want)
		}
	}
}

func TestConfig_EmbeddingOptions(t *testing.T) {
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte("sesame\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	for line, valid := range map[string]bool{
		"--embeddings http://127.0.0.1:1/v1/embeddings --embeddings-model m": true,
		"--embeddings http://127.0.0.1:1/v1/embeddings":                      false,
		"--embeddings http://ada:secret@host --embeddings-model m":           false,
		"--embeddings-model m": false,
	} {
		o := NewOptions()
		if err := o.Flags().Parse(append(strings.Fields(line), "--data-dir", t.TempDir(), "--embeddings-key", key)); err != nil {
			t.Fatal(err)
		}
		if cfg, err := o.Config(); (err == nil) != valid || valid && cfg.Embeddings.Key != "sesame" {
			t.Errorf("%s gives %+v, %v; want valid: %v", line, cfg.Embeddings, err, valid)
		}
	}
}
