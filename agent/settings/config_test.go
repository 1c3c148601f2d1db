package settings

import "testing"

func TestConfig_ValidatesFieldsAndNames(t *testing.T) {
	good := Config{}.withDefaults()
	if err := good.Validate(); err != nil {
		t.Fatalf("the defaults: %v", err)
	}

	for says, edit := range map[string]func(*Config){
		"mode":    func(c *Config) { c.Mode = "open" },
		"record":  func(c *Config) { c.Record = "some" },
		"on_pass": func(c *Config) { c.OnPass = "ask" },
		"version": func(c *Config) { c.Version = 1 },
		"name":    func(c *Config) { c.Name = "../Ada" },
		"URL":     func(c *Config) { c.Nodes = []string{"tcp://x"} },
	} {
		c := good
		edit(&c)
		wantError(t, c.Validate(), says)
	}

	for name, want := range map[string]string{
		"Ada Lovelace-MacBook.local": "ada-lovelace-macbook-local",
		"--":                         "",
		"josé":                       "jos",
	} {
		if got := PlainName(name); got != want {
			t.Errorf("%q: %q, want %q", name, got, want)
		}
	}
}
