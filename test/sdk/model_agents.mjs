// An agent of the Vercel AI SDK, for model_agents.py.
import { createAnthropic } from '@ai-sdk/anthropic'
import { openai } from '@ai-sdk/openai'
import { ToolLoopAgent, jsonSchema, tool } from 'ai'

globalThis.AI_SDK_LOG_WARNINGS = false // it does not know the model

const { api, stream, prompt } = JSON.parse(process.argv[2])
const messages = createAnthropic({ baseURL: `${process.env.ANTHROPIC_BASE_URL}/v1` })
const model = { chat: openai.chat, responses: openai.responses, messages }[api]('stand-in')

const ran = []
const inputSchema = jsonSchema({ type: 'object', properties: { command: { type: 'string' } } })
const agent = new ToolLoopAgent({ model, tools: { Bash: tool({ inputSchema, execute: ({ command }) => ran.push(command) }) } })

const result = await (stream ? agent.stream({ prompt }) : agent.generate({ prompt }))
console.log(JSON.stringify({ text: await result.text, ran }))
