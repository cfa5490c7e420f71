# A link in /etc/opensvc makes a service's name a command, as in `SVC print status`.
# The folder comes last, so that a service named like a program does not hide that program.
case ":$PATH:" in
*:/etc/opensvc:*) ;;
*) PATH=$PATH:/etc/opensvc ;;
esac
