manifest_version: 1
kind: overlay
name: wireguard
title: WireGuard
summary: A private network between appliances.
