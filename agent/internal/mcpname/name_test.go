package mcpname

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/guard/agents"
	"github.com/bizra/bizra/test/kit/check"
)

func readWith(cli, spelling string, servers ...string) *Name {
	return new(Read(cli, spelling, func() []string { return servers }))
}

func TestJoin_CannotImpersonateOtherServer(t *testing.T) {
	check.Equal(t, Join("shop__get_", "x"), "mcp__shop_get__x")
	check.Equal(t, Join("my_shop", "x"), "mcp__my_shop__x")
}

func TestRead_FindsStandardName(t *testing.T) {
	servers := []string{"shop", "shop-eu", "my.shop x", "shopé", "apply"}
	for _, c := range []struct{ cli, spelling, want string }{
		{agents.Claude, "mcp__my_shop_x__get", "mcp__my_shop_x__get"},
		{agents.Codex, "mcp__shop_eu__get", "mcp__shop-eu__get"},
		{agents.Codex, "mcp__0123456789ab__get", "mcp__0123456789ab__get"},
		{agents.Codex, "mcp__codex_apps__mail__send", "mcp__codex_apps__mail__send"},
		{agents.Qwen, "mcp__my.shop_x__get.all", "mcp__my_shop_x__get_all"},
		{agents.Copilot, "shop-get-all", "mcp__shop__get-all"},
		{agents.Copilot, "shop-eu-get", "mcp__shop-eu__get"},
		{agents.Copilot, "my-shop-x-get", "mcp__my_shop_x__get"},
		{agents.Copilot, "xn--shop-epa-get", "mcp__shop___get"},
		{agents.Copilot, "other-get", "other-get"},
		{agents.Copilot, "read_bash", "read_bash"},
		{agents.Claude, "", ""},
		{agents.OpenCode, "my_shop_x_get_all", "mcp__my_shop_x__get_all"},
		{agents.OpenCode, "apply_patch", "apply_patch"},
	} {
		if got := readWith(c.cli, c.spelling, servers...).Tool(); got != c.want {
			t.Errorf("%s's %s is %s, want %s", c.cli, c.spelling, got, c.want)
		}
	}
}

func TestName_SeesThroughHashesAndNumbers(t *testing.T) {
	long := strings.Repeat("long_", 30) + "get"
	for _, c := range []struct{ cli, spelling, tool string }{
		{agents.Codex, "mcp__shop_0123456789ab__get", "get"},
		{agents.Codex, "mcp__shop__get_all_0123456789ab", "get-all"},
		{agents.Codex, "mcp__0123456789ab__shop__get", "get"},
		{agents.Codex, ("mcp__shop__" + long)[:115] + "_0123456789ab", long},
		{agents.Copilot, ("shop-" + long)[:63] + "2", long},
		{agents.Copilot, "shop-xn--g-bga15959a", "gé😀"},
	} {
		name := readWith(c.cli, c.spelling)
		check.Equal(t, slices.Contains(name.FindReadings(Join("shop", c.tool)), Join("shop", c.tool)), true)
		check.Equal(t, slices.Contains(name.FindBare(c.tool), c.tool), true)
		check.Equal(t, len(name.FindReadings("mcp__shop__put")), 0)
	}
}

func TestName_FindsEquivalentOfQwenHash(t *testing.T) {
	for spelling, want := range map[string]string{
		"mcp__my_shop__get_0pduanb": "mcp__my.shop__get",

		"mcp__shop__list_every_customer_with_an_open_invoice_in__0f240zk": "mcp__shop__" +
			"list_every_customer_with_an_open_invoice_in_any_of_the_warehouses",
	} {
		got, _ := readWith(agents.Qwen, spelling).FindEquivalent(want)
		check.Equal(t, got, want)
	}
	check.Equal(t, len(readWith(agents.Qwen, "mcp__shop__delete_account").FindReadings("mcp__shop__delete")), 0)
}

func TestName_MatchesWhateverCLISends(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		cli := rapid.SampledFrom(agents.Names()).Draw(t, "cli")
		server := rapid.StringMatching(`[a-c]{1,25}([-_. ][a-c]{1,25}){0,3}`).Draw(t, "server")
		tool := rapid.StringMatching(`[x-z]{1,25}([-_./][x-z]{1,25}){0,3}`).Draw(t, "tool")
		servers := rapid.SampledFrom([][]string{nil, {server}, {server, server[:1], server + "-x"}}).Draw(t, "servers")

		name := readWith(cli, Spell(cli, Join(server, tool)), servers...)

		for _, pattern := range []string{Join(server, tool), Join(server, "*")} {
			if len(name.FindReadings(pattern)) == 0 {
				t.Errorf("%s does not match %+v", pattern, name)
			}
		}
		if len(name.FindBare(tool)) == 0 {
			t.Errorf("%s does not match %+v", tool, name)
		}
	})
}
