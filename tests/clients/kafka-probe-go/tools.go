package main

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

const toolPrefix = "tool/"

var (
	classes = map[string]string{
		"topics":       "org.apache.kafka.tools.TopicCommand",
		"configs":      "kafka.admin.ConfigCommand",
		"groups":       "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
		"offsets":      "org.apache.kafka.tools.GetOffsetShell",
		"transactions": "org.apache.kafka.tools.TransactionsCommand",
	}
	// Ids of topics, brokers and members, and ports, which each cluster chooses.
	chosenText   = regexp.MustCompile(`(TopicId|Leader|Replicas|Isr): \S+|probe-[0-9a-f-]+|:\d+ +\(\d\)`)
	chosenColumn = regexp.MustCompile(`ProducerId|Coordinator|Timestamp|StartTime|Duration`)
	character    = regexp.MustCompile(`\d`)
	logged       = regexp.MustCompile(`^(SLF4J|Picked up|\tat |\d{4}-\d\d-\d\dT)`)
)

func isTool(step string) bool { return strings.HasPrefix(step, toolPrefix) }

// Returns a row of a table about transactions, without the numbers that each cluster chooses.
func row(header, cells []string) string {
	for i, name := range header[:min(len(header), len(cells))] {
		if chosenColumn.MatchString(name) && cells[i] != "-1" && cells[i] != "None" {
			cells[i] = "N"
		}
	}
	return strings.Join(cells, " ")
}

// Runs a command of Kafka, in whose arguments `@` is the prefix. Each line of its output is a field.
func (c *cluster) tool(step, arguments string) {
	words := strings.Fields(strings.ReplaceAll(arguments, "@", c.prefix))
	java := []string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", os.Getenv("KAFKA_JARS") + "/*"}
	command := exec.Command("java", slices.Concat(java, []string{classes[words[0]], "--bootstrap-server", c.servers[0]}, words[1:])...)
	output, _ := command.CombinedOutput()
	fields := map[string]string{"status": command.ProcessState.String()}
	var header []string
	for line := range strings.Lines(string(output)) {
		if logged.MatchString(line) {
			continue
		}
		if cells := strings.Fields(line); words[0] == "transactions" && header == nil {
			header = cells
		} else if words[0] == "transactions" {
			line = row(header, cells)
		}
		line = chosenText.ReplaceAllStringFunc(c.plain(line), func(text string) string {
			if strings.HasPrefix(text, "Leader") || strings.Contains(text, ",") {
				return character.ReplaceAllString(text, "N")
			}
			return "ID"
		})
		fields["'"+strings.Join(strings.Fields(line), " ")+"'"] = "printed"
	}
	c.answers = append(c.answers, answer{"", toolPrefix + step, fields})
}

func tools(c *cluster) {
	t, g := c.prefix+"t", c.prefix+"g"
	c.tool("create", "topics --create --topic @t --partitions 1 --replication-factor 3 --config retention.ms=-1")
	c.settle(t, 1)
	c.tool("grow", "topics --alter --topic @t --partitions 2")
	c.settle(t, 2)
	c.tool("configure", "configs --alter --topic @t --add-config max.message.bytes=5000")
	c.send(c.leader(t, 0), produce(t, 0, encode(batch(100, 300, 200))))
	c.tool("list", "topics --list --topic @.*")
	c.tool("describe", "topics --describe --topic @t")
	c.tool("configs", "configs --describe --topic @t")
	c.tool("offsets", "offsets --topic @t --time 150")
	coordinator := c.coordinator(g)
	member := c.member(coordinator, g, t)
	c.send(coordinator, commit(g, member, 1, t, 0, nil))
	c.tool("lag", "groups --describe --group @g")
	c.tool("state", "groups --describe --group @g --state")
	c.send(coordinator, leave(g, member, nil))
	c.tool("reset", "groups --reset-offsets --group @g --topic @t --to-latest --execute")
	c.tool("delete-group", "groups --delete --group @g")
	c.tool("delete", "topics --delete --topic @t")
	abandonedTransactions(c)
}

// The tool finds two transactions whose producers were killed, and ends them in both of its ways.
func abandonedTransactions(c *cluster) {
	t := c.prefix + "open"
	c.create(t, 1)
	abandon(c, t, c.prefix+"first")
	c.tool("txn-list", "transactions list")
	c.tool("txn-describe", "transactions describe --transactional-id @first")
	c.tool("txn-producers", "transactions describe-producers --topic @open --partition 0")
	c.tool("txn-hanging", "transactions find-hanging --topic @open --max-transaction-timeout 0")
	c.tool("txn-abort", "transactions abort --topic @open --partition 0 --start-offset 0")
	c.awaitAborted(t)
	c.tool("txn-aborted", "transactions describe --transactional-id @first")
	abandon(c, t, c.prefix+"second")
	c.tool("txn-terminate", "transactions forceTerminateTransaction --transactionalId @second")
	c.awaitAborted(t)
	c.tool("txn-terminated", "transactions describe --transactional-id @second")
}
