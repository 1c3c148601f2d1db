package daemon

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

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
