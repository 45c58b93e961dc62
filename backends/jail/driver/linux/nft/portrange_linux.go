package nft

import (
	"encoding/binary"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// This file works around a bug in google/nftables 0.3. The library omits the flag NF_NAT_RANGE_PROTO_SPECIFIED, so the
// kernel ignores the port range of a masquerade. Once that is fixed, appendRules can use the library.

func isPortRange(e expr.Any) bool {
	masquerade, ok := e.(*expr.Masq)
	return ok && masquerade.ToPorts
}

func (c *chain) hasPortRange() bool {
	return slices.ContainsFunc(c.rules, func(rule Part) bool { return slices.ContainsFunc(rule, isPortRange) })
}

// appendRules adds the rules of a chain in a separate transaction. It builds the netlink messages itself, because
// google/nftables 0.3 omits a flag without which the kernel ignores the port range of a masquerade.
func (c *chain) appendRules(conn *nftables.Conn) error {
	boundary := func(kind netlink.HeaderType) netlink.Message {
		header := netlink.Header{Type: kind, Flags: netlink.Request}
		return netlink.Message{Header: header, Data: []byte{0, 0, 0, unix.NFNL_SUBSYS_NFTABLES}}
	}

	batch := []netlink.Message{boundary(unix.NFNL_MSG_BATCH_BEGIN)}

	for _, rule := range c.rules {
		message, err := c.encodeRule(rule)
		if err != nil {
			return err
		}

		batch = append(batch, message)
	}

	socket, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: conn.NetNS})
	if err != nil {
		return err
	}
	defer socket.Close() //nolint:errcheck // nothing is buffered

	if _, err := socket.SendMessages(append(batch, boundary(unix.NFNL_MSG_BATCH_END))); err != nil {
		return err
	}

	for range c.rules {
		if _, err := socket.Receive(); err != nil {
			return err
		}
	}

	return nil
}

func (c *chain) encodeRule(rule Part) (netlink.Message, error) {
	family := byte(c.header.Table.Family)

	attributes := netlink.NewAttributeEncoder()
	attributes.String(unix.NFTA_RULE_TABLE, c.header.Table.Name)
	attributes.String(unix.NFTA_RULE_CHAIN, c.header.Name)

	attributes.Nested(unix.NFTA_RULE_EXPRESSIONS, func(list *netlink.AttributeEncoder) error {
		for _, e := range rule {
			list.Do(netlink.Nested|unix.NFTA_LIST_ELEM, func() ([]byte, error) { return encodeExpression(family, e) })
		}

		return nil
	})

	data, err := attributes.Encode()
	header := netlink.Header{
		Type:  messageType(unix.NFT_MSG_NEWRULE),
		Flags: netlink.Request | netlink.Acknowledge | netlink.Create | netlink.Append,
	}

	return netlink.Message{Header: header, Data: append([]byte{family, 0, 0, 0}, data...)}, err
}

func encodeExpression(family byte, e expr.Any) ([]byte, error) {
	if !isPortRange(e) {
		return expr.Marshal(family, e)
	}

	masquerade := e.(*expr.Masq)

	attributes := netlink.NewAttributeEncoder()
	attributes.ByteOrder = binary.BigEndian
	attributes.String(unix.NFTA_EXPR_NAME, "masq")

	attributes.Nested(unix.NFTA_EXPR_DATA, func(data *netlink.AttributeEncoder) error {
		data.Uint32(unix.NFTA_MASQ_FLAGS, unix.NF_NAT_RANGE_PROTO_SPECIFIED)
		data.Uint32(unix.NFTA_MASQ_REG_PROTO_MIN, masquerade.RegProtoMin)
		data.Uint32(unix.NFTA_MASQ_REG_PROTO_MAX, masquerade.RegProtoMax)

		return nil
	})

	return attributes.Encode()
}
