#!/bin/sh
# A web server whose page shows what has happened to it: how often it was started on this root, on its named
# volume and on the VOLUME of its image, and the configuration that it generated at its first start.
mkdir -p /www/cgi-bin /data /cache
test -e /generated || echo "$MODE/$PASSWORD" >/generated

count() {
	echo >>"$1"
	wc -l <"$1"
}

echo "version=$VERSION config=$(cat /generated) restart=$RESTART root=$(count /starts) volume=$(count /data/starts)" \
	"cache=$(count "/cache/starts$(cat /flags/epoch 2>/dev/null)")" | tee /www/index.html

cat >/www/cgi-bin/do <<'SCRIPT'
#!/bin/sh
echo
case $QUERY_STRING in
write) echo row >>/data/rows ;;
crash) kill -USR1 1 ;;
call) timeout 2 wget -qO- db ;;
*) echo "$(cat /www/index.html) rows=$(cat /data/rows | wc -l) jobs=$(cat /shared/jobs | xargs)" ;;
esac 2>/dev/null
SCRIPT
chmod +x /www/cgi-bin/do

trap 'exit 0' TERM
trap 'exit 1' USR1
httpd -f -h /www &
wait
