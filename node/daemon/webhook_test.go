package daemon

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestConfig_WebhookOptions(t *testing.T) {
	dir := t.TempDir()
	for name, content := range map[string]string{
		"good": strings.Repeat("A", 32) + "\n", "short": "AAAA", "url": "https://chat.example/secret\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	for _, c := range []struct{ receivers, secret, want string }{
		{"finance=https://chat.example/?a=b", "good", "finance at https://chat.example/?a=b"},
		{"*=" + filepath.Join(dir, "url"), "good", "* at https://chat.example/secret"},
		{"https://chat.example/", "good", "must be TEAM=URL"},
		{"finance=chat.example", "good", "must be a URL"},
		{"finance=https://chat.example/", "", "requires --approval-webhook-secret"},
		{"finance=https://chat.example/", "short", "at least 24 random bytes"},
		{strings.Repeat("a=http://b ", webhooksMax+1), "good", "at most 64"},
	} {
		o := NewOptions()
		o.dataDir = dir
		o.webhooks = strings.Fields(c.receivers)
		if c.secret != "" {
			o.webhookSecret = filepath.Join(dir, c.secret)
		}

		var got string
		if cfg, err := o.Config(); err != nil {
			got = err.Error()
		} else {
			got = cfg.Webhooks[0].Team + " at " + cfg.Webhooks[0].URL
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%.60s with the secret %q gives %q, want %q", c.receivers, c.secret, got, c.want)
		}
	}
}
