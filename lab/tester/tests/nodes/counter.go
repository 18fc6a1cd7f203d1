// Exercise 5 in Go. It uses every part of the library.
package main

// larger stands in for max, which Go 1.19 lacks.
func larger(first, second int) int {
	if first > second {
		return first
	}
	return second
}

func main() {
	Run(func(node *Node) {
		// For each node, the sum of its positive deltas and the sum of its negative ones.
		totals := map[string][2]int{}
		node.Load("totals", &totals)
		var timestamp any
		node.State = func() Body { return Body{"totals": totals, "timestamp": timestamp} }
		node.Call("lin-tso", "ts", nil, func(reply Message) { timestamp = reply.Body["ts"] })

		node.On("add", func(request Message) {
			delta := int(request.Body["delta"].(float64))
			own := totals[node.ID]
			totals[node.ID] = [2]int{own[0] + larger(delta, 0), own[1] + larger(-delta, 0)}
			node.Store("totals", totals)
			node.Reply(request, "add_ok", nil)
		})
		node.On("read", func(request Message) {
			sum := 0
			for _, pair := range totals {
				sum += pair[0] - pair[1]
			}
			node.Reply(request, "read_ok", Body{"value": sum})
		})
		node.On("merge", func(message Message) {
			var other struct{ Totals map[string][2]int }
			message.Decode(&other)
			for name, pair := range other.Totals {
				totals[name] = [2]int{larger(totals[name][0], pair[0]), larger(totals[name][1], pair[1])}
			}
		})

		var gossip func()
		gossip = func() {
			for _, peer := range node.Peers {
				node.Send(peer, "merge", Body{"totals": totals})
			}
			node.SetTimer("gossip", 100+node.Random.Intn(200), gossip)
		}
		gossip()
		node.SetTimer("never", 50, func() { panic("a cancelled timer has fired") })
		node.CancelTimer("never")
	})
}
