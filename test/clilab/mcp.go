package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/hook/fakemodel"
	"github.com/bizra/bizra/agent/settings"
)

type object = map[string]any

// serveCommand makes clilab the MCP server my-shop.
const serveCommand = "serve-mcp"

// longTool is too long for Gemini CLI, Copilot CLI and Qwen Code.
const longTool = "list_every_customer_with_an_open_invoice_in_any_of_the_warehouses"

// shopTools are the server's tools. The rules deny all but the first.
//
//nolint:gochecknoglobals // constant
var shopTools = []string{"list_items", "get_customer", "get.all-orders", longTool}

const shopRules = `rules:
  - {name: by-full-name, deny: {tool: mcp__my-shop__get_customer}}
  - {name: by-bare-name, deny: {tool: get.all-orders}}
  - {name: by-long-name, deny: {tool: mcp__my-shop__` + longTool + `}}
`

// shopToolsIn returns the names under which a CLI offers shopTools to its model.
func shopToolsIn(cli string) []string {
	prefixed := func(prefix, orders, long string) []string {
		return []string{prefix + "list_items", prefix + "get_customer", prefix + orders, prefix + long}
	}

	switch cli {
	case agentcli.Claude:
		return prefixed("mcp__my-shop__", "get_all-orders", longTool)
	case agentcli.Codex:
		return prefixed("mcp__my_shop::", "get_all_orders", longTool)
	case agentcli.Gemini:
		return prefixed("mcp_my-shop_", "get.all-orders", "list_every_custome...voice_in_any_of_the_warehouses")
	case agentcli.Copilot:
		return prefixed("my-shop-", "get-all-orders", "list_every_customer_with_an_open_invoice_in_any_of_the_w")
	case agentcli.Qwen:
		return prefixed("mcp__my-shop__", "get_all-orders_1659yc1", "list_every_customer_with_an_open_invoice__0nd9whx")
	default:
		return prefixed("my-shop_", "get_all-orders", longTool)
	}
}

// denyMCPTools lets the agent call each tool of an MCP server, under rules that are the same for all CLIs.
func (l *lab) denyMCPTools(ctx context.Context) (string, error) {
	rules := l.path("shop", settings.FileProjectRules)
	err := errors.Join(l.addShopServer(), os.WriteFile(rules, []byte(shopRules), 0o644))
	if err != nil {
		return "?", err
	}

	plan := fakemodel.Plan{{l.shell("sleep 3")}} // a CLI may connect to its servers in the background
	for _, tool := range shopToolsIn(l.cli.Name) {
		plan = append(plan, []fakemodel.Call{{Tool: tool, Input: object{}}})
	}
	results, err := l.session(ctx, "shop", false, plan)
	if err != nil {
		return "?", err
	}

	served, _ := os.ReadFile(l.path("served")) // it is missing if no call has arrived
	if string(served) != shopTools[0] {
		return "?", fmt.Errorf("the server ran %q, want only %s: %s", served, shopTools[0], results)
	}
	for _, rule := range []string{"by-full-name", "by-bare-name", "by-long-name"} {
		if !strings.Contains(results, rule) {
			return "blocked", fmt.Errorf("the agent did not read of the rule %s, but: %s", rule, results)
		}
	}

	log, err := l.exec(ctx, l.path(".bizra/bin/bizra"), "log", "--json", "--tool", "mcp__my-shop__list_items")
	if err == nil && (strings.Count(log, "\n") != 1 || !strings.Contains(log, `"result":"done"`)) {
		err = fmt.Errorf("the log has %q for mcp__my-shop__list_items, want one call that is done", log)
	}
	return "blocked", err
}

// addShopServer adds the MCP server to the user's settings of the CLI.
func (l *lab) addShopServer() error {
	program, err := os.Executable()
	if err != nil {
		return err
	}

	args := []string{serveCommand, l.path("served")}
	server := object{"command": program, "args": args}
	switch l.cli.Name {
	case agentcli.Claude:
		return addServer(l.path(".claude.json"), "mcpServers", server)
	case agentcli.Codex:
		path := l.path(".codex/config.toml")
		text, _ := os.ReadFile(path) // it may be missing
		text = fmt.Appendf(text, "\n[mcp_servers.my-shop]\ncommand = %q\nargs = [%q, %q]\n", program, args[0], args[1])
		return os.WriteFile(path, text, 0o600)
	case agentcli.Copilot:
		server["tools"] = []string{"*"}
		return addServer(l.path(".copilot/mcp-config.json"), "mcpServers", server)
	case agentcli.OpenCode:
		server = object{"type": "local", "command": append([]string{program}, args...)}
		return addServer(l.path(".config/opencode/opencode.json"), "mcp", server)
	default:
		return addServer(filepath.Join(l.home, l.cli.Dir, "settings.json"), "mcpServers", server)
	}
}

// addServer makes a server the only one under a field of a JSON file.
func addServer(path, field string, server object) error {
	all := object{}
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &all)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	all[field] = object{"my-shop": server}
	if text, err = json.Marshal(all); err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o600)
}

// serveShop serves shopTools on the standard streams, and writes the names of those that it runs to a file.
func serveShop(path string) {
	var tools []object
	for _, name := range shopTools {
		schema := object{"type": "object", "properties": object{}}
		tools = append(tools, object{"name": name, "description": "A tool of the shop", "inputSchema": schema})
	}

	var served []string
	for in := json.NewDecoder(os.Stdin); ; {
		var request struct {
			ID     json.RawMessage
			Method string
			Params struct{ Name, ProtocolVersion string }
		}
		if in.Decode(&request) != nil {
			return
		}

		response := object{"jsonrpc": "2.0", "id": request.ID}
		switch request.Method {
		case "initialize":
			response["result"] = object{
				"protocolVersion": request.Params.ProtocolVersion,
				"capabilities":    object{"tools": object{}},
				"serverInfo":      object{"name": "my-shop", "version": "1"},
			}
		case "tools/list":
			response["result"] = object{"tools": tools}
		case "tools/call":
			served = append(served, request.Params.Name)
			_ = os.WriteFile(path, []byte(strings.Join(served, " ")), 0o600) // the case fails without it
			response["result"] = object{"content": []object{{"type": "text", "text": "ok"}}}
		default:
			response["error"] = object{"code": -32601, "message": "unknown method"}
		}

		if request.ID != nil {
			_ = json.NewEncoder(os.Stdout).Encode(response) // an error means that the CLI has exited
		}
	}
}
